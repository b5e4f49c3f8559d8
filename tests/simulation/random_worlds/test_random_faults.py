"""Random worlds: a few seeds every day, and the command that runs many."""

import argparse
from collections import Counter

import pytest

from rapid.cli import simulate
from rapid.simulation.random_worlds.by_seed import ALL_FAULTS, never_occurred, run_seed
from rapid.simulation.random_worlds.random_faults import PATHS, RandomFaults
from tests.support.markers import SLOW, slow_except

from .promises import assert_promises


def parsed(*arguments: str) -> argparse.Namespace:
    parser = argparse.ArgumentParser()
    simulate.configure(parser)
    return parser.parse_args(arguments)


@pytest.mark.parametrize("seed", slow_except(range(12), 1, 7))
def test_a_seed_keeps_every_promise(seed: int) -> None:
    assert_promises(RandomFaults(seed))


@pytest.mark.first_case
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(9, marks=SLOW),
        41,
        pytest.param(58, marks=SLOW),
        pytest.param(116, marks=SLOW),
        pytest.param(130, marks=SLOW),
        pytest.param(157, marks=SLOW),
        177,
        pytest.param(187, marks=SLOW),
        pytest.param(222, marks=SLOW),
        pytest.param(280, marks=SLOW),
        384,
        840,
        980,
        pytest.param(6206, marks=SLOW),
        pytest.param(53234, marks=SLOW),
    ],
)
def test_seeds_that_broke_a_promise(seed: int) -> None:
    assert_promises(RandomFaults(seed))


@pytest.mark.slow
def test_a_seed_runs_the_same_again() -> None:
    assert run_seed(7).hash == run_seed(7).hash


@pytest.mark.slow
def test_the_command_prints_what_occurred(capsys: pytest.CaptureFixture[str]) -> None:
    assert simulate.run(parsed("--seeds", "10-13", "--jobs", "2")) == 0
    printed = capsys.readouterr().out
    assert "4 seeds, all invariants held" in printed
    assert "fast_decisions" in printed


@pytest.mark.slow
def test_the_command_fails_when_something_never_occurred() -> None:
    assert simulate.run(parsed("--seeds", "10", "--coverage", "1")) == 1


def test_the_command_stops_at_a_violation_and_says_how_to_see_it_again(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert simulate.run(parsed("--seeds", "3-9", "--self-test")) == 1
    printed = capsys.readouterr().out
    assert "rapid simulate --seeds 3 --self-test" in printed
    assert "Installed v2" in printed


def test_an_exception_in_a_world_names_its_seed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(simulate, "run_seed", lambda seed, canary: 1 / 0)
    with pytest.raises(ZeroDivisionError, match=r"rapid simulate --seeds 3$"):
        simulate.run(parsed("--seeds", "3-9", "--jobs", "1"))


@pytest.mark.parametrize("text", ["", "x", "5-", "9-3", "-1", "1.5"])
def test_bad_seeds_are_refused(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as refused:
        parsed(f"--seeds={text}")
    assert refused.value.code == 2
    assert "--seeds" in capsys.readouterr().err


@pytest.mark.parametrize(
    "option", [["--seeds", "3"], ["--time-limit", "9"], ["--coverage", "5"], ["--self-test"]]
)
def test_a_study_refuses_the_options_of_random_worlds(
    option: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert simulate.run(parsed(*option, "conflicts")) == 2
    assert f"conflicts: {option[0]} is only for random worlds" in capsys.readouterr().err


def test_what_never_occurred_is_named() -> None:
    assert never_occurred(Counter(), Counter()) == [*ALL_FAULTS, *PATHS]
    assert never_occurred(Counter(PATHS), Counter(list(ALL_FAULTS))) == []
