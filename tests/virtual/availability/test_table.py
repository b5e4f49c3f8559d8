"""The table of availability runs its stories, and its figures move when availability does."""

import asyncio
import pkgutil
import re

import pytest

from rapid.testing import virtual
from tests.virtual.availability import __main__ as table
from tests.virtual.availability import ablation
from tests.virtual.availability.__main__ import main
from tests.virtual.availability.membership import form
from tests.virtual.availability.rules import RULES
from tests.virtual.availability.switch import switch_off
from tests.virtual.availability.tell import STORIES, tell
from tests.virtual.worlds.availability import measure


def test_a_story_of_each_kind_gives_its_figures() -> None:
    [killed], [dead] = tell("1 of 10 is killed", 1), tell("1 of 3 owners loses power", 1)
    assert 0 < killed.pop("stayed") < 2.5 < dead.pop("stayed") < 10
    assert killed == {"views": 1, "evictions": 0, "healed": True}
    assert dead == {"evictions": 0, "interruptions": 0, "healed": True}


@virtual
async def test_only_harm_to_healthy_members_counts(network) -> None:
    a, b, _ = await network.start(3)
    lapse = "exclusive work is interrupted until its lease is renewed"

    async def log():
        network.note(lapse)
        network.note(lapse)

    await b.close()  # no fault explains its removal
    await network.until(lambda: a.view.size == 2)
    await network.spawn(a, log())
    await asyncio.sleep(1)
    with network.isolate(a):
        await network.spawn(a, log())
        await asyncio.sleep(2)
    found = measure(network, healed=False)
    assert (found.evictions, found.interruptions, found.healed) == (1, 1, 0)
    assert found.stays == [pytest.approx(2, abs=0.01)]


@virtual
async def test_the_member_beside_an_isolated_majority_is_not_healthy(network) -> None:
    a, b, _ = await network.start(3)
    network.isolate(a, b)
    await network.until(lambda: a.view.size == 2)
    assert measure(network, healed=False).evictions == 0


def test_each_seed_has_its_own_overlay() -> None:
    assert len({form(5, seed)[0].newest.endpoints for seed in range(3)}) == 3


def test_a_cell_with_leases_counts_the_interrupted_owners() -> None:
    [quiet], [spike] = tell("killed/quiet/3/leases", 1), tell("killed/spike/3/leases", 1)
    assert (quiet["interruptions"], spike["interruptions"]) == (0, 2)


def test_a_release_runs_each_seed_once(monkeypatch, tmp_path) -> None:
    asked = []

    def run(folder, first_seeds, seeds):
        asked.append(first_seeds)
        return {name: tell(name, seeds, first) for name, first in first_seeds.items()}

    (tmp_path / table.LAST).mkdir()
    for name, value in ("BUILD", tmp_path), ("export", str), ("run", run):
        monkeypatch.setattr(table, name, value)
    cell = "killed/quiet/3"
    results = [table.run_release(table.LAST, [cell], seeds)[cell] for seeds in (1, 2, 1)]
    assert asked == [{cell: 0}, {cell: 1}]
    assert results == [tell(cell, seeds) for seeds in (1, 2, 1)]


@pytest.mark.parametrize(("stayed", "evictions", "is_worse"), [(1.1, 0, False), (1.2, 0, True), (1, 1, True)])
def test_a_cell_is_compared_with_the_best_release(stayed, evictions, is_worse) -> None:
    released = [[{"stayed": 1, "evictions": 2}], [{"stayed": 5, "evictions": 0}]]
    assert table.is_worse([{"stayed": stayed, "evictions": evictions}], released) is is_worse


def test_a_rule_is_switched_off_for_one_column(capsys) -> None:
    ablation.main(["--only", "classic round", "--seeds", "1"])
    with_it, without = map(float, re.findall(r"\d\.\d", capsys.readouterr().out))
    assert with_it + 0.5 < without


def test_each_rule_can_be_switched_off_and_stands_in_the_readme() -> None:
    readme = (table.ROOT / "tests/virtual/availability/README.md").read_text()
    for rule in RULES:
        original = pkgutil.resolve_name(f"rapid.{rule.target}")
        with switch_off(rule):
            assert pkgutil.resolve_name(f"rapid.{rule.target}") != original, rule.name
        assert rule.story in STORIES
        assert f"| {rule.name} | {rule.story} |" in readme


def test_the_table_has_the_last_release(monkeypatch, tmp_path, capsys) -> None:
    monkeypatch.setattr(table, "BUILD", tmp_path)
    main(["--seeds", "1", "--only", "^killed/quiet/3$|5 owners are idle"])
    heading, _, killed, idle, *_ = capsys.readouterr().out.splitlines()
    assert heading.replace(" ", "") == f"|story|{table.LAST}|main|"
    assert (killed.count("1 view"), idle.count("frames/s")) == (2, 2)
