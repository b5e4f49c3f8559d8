"""The manual's table of who may found and work is the one that decides."""

import re
from itertools import product
from pathlib import Path

import pytest

from rapid.overlay.member import Endpoint
from rapid.protocol.founding_rules import ClusterFacts, ProcessFacts, Rule, count_hosts, decide


def test_the_manual_has_the_same_rows_and_results():
    page = (Path(__file__).parents[2] / "docs/internals/ownership.md").read_text(encoding="utf-8")
    section = page.split("### Who founds a cluster")[1].split("\n#")[0]
    rows = re.findall(r"^\| \*\*(.+?)\*\* \|.*\| (\w+)[^|]*\|$", section, re.MULTILINE)
    found = [(name.upper().replace(" ", "_"), result == "founds") for name, result in rows]
    assert found == [(rule.name, rule.founds) for rule in Rule]


def test_a_process_founds_exactly_when_the_manual_says():
    reached = set()
    for facts in map(ProcessFacts._make, product((False, True), repeat=len(ProcessFacts._fields))):
        if facts.is_electing:
            is_chosen = facts.is_seed and facts.is_elected and not facts.may_miss_seedless
        else:
            is_chosen = facts.is_first_seed or (facts.knows_of_end and facts.is_first_running_seed)
        is_chosen = facts.leads_majority or (is_chosen and not facts.has_stranger)
        founds = (
            facts.is_seedless or facts.is_first_survivor or (is_chosen and not facts.has_heard_of_cluster)
        )
        reached.add(rule := decide(facts))
        assert rule.founds == (facts.is_eligible and founds), facts
    for facts in map(ClusterFacts._make, product((False, True), repeat=3)):
        reached.add(rule := decide(facts))
        assert (rule is Rule.WORK) is not any(facts)
    assert reached == set(Rule)


@pytest.mark.parametrize(
    ("others", "own", "count"),
    [
        (["a", "b"], ["c"], 3),
        (["a"], ["c", "10.0.0.1"], 2),
        (["10.0.0.2", "::2", "::3"], ["10.0.0.1", "::1"], 3),
        (["10.0.0.2", "10.0.0.3", "::2", "a"], ["10.0.0.1"], 4),
    ],
)
def test_of_two_address_families_only_the_larger_counts(others, own, count):
    assert count_hosts(*([Endpoint(host, 1) for host in hosts] for hosts in (others, own))) == count


@pytest.mark.parametrize(("majority", "count"), [(1, 4), (2, 4), (3, 5), (4, 6), (9, 6)])
def test_a_given_majority_raises_the_count_up_to_all_addresses(majority, count):
    others = [Endpoint(host, 1) for host in ("10.0.0.2", "10.0.0.3", "10.0.0.4", "::5", "::6")]
    assert count_hosts(others, [Endpoint("10.0.0.1", 1), Endpoint("::1", 1)], majority) == count
