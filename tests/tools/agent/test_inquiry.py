"""A status report from another process is accepted only if it has the declared types."""

import asyncio
import json
import re
from pathlib import Path
from typing import get_type_hints

import pytest

import rapid
from rapid._member.runtime.report_types import Report, ViewLists
from rapid._member.transport.status_request import NoStatus
from rapid._tools.agent.control import MemberControl
from rapid._tools.agent.inquiry import parse_report
from rapid.testing import VirtualNetwork

FORMATS = Path(__file__).parents[3] / "docs" / "reference" / "formats.md"


@pytest.fixture(scope="module")
def report():
    """The report of a member that holds a lock, and has seen a failure."""

    async def main(network):
        member, _, victim = await network.start(3)
        await network.crash(victim)
        await asyncio.sleep(30)
        async with rapid.locks(member) as locks, locks.hold("invoice"):
            return (await MemberControl(member).assess()).own

    found = VirtualNetwork().run(main)
    assert [name for name in ("work", "locks_held", "failures", "counters") if not found[name]] == []
    return found


def is_accepted(report):
    try:
        parse_report(json.dumps(report).encode())
    except NoStatus:
        return False
    return True


def spoil(value, wrong):
    """Yield copies of a JSON value, each with one of its parts replaced."""
    yield wrong
    if isinstance(value, dict):
        yield from (value | {key: spoilt} for key in value for spoilt in spoil(value[key], wrong))
    elif isinstance(value, list) and value:
        yield from ([spoilt] for spoilt in spoil(value[0], wrong))


def test_a_later_release_may_add_keys(report):
    assert is_accepted(report | {"later": [1], "work": [report["work"][0] | {"later": None}]})


def test_every_required_key_must_be_there(report):
    for missing in Report.__required_keys__:
        assert not is_accepted({key: value for key, value in report.items() if key != missing}), missing


@pytest.mark.parametrize(
    "wrong", [[[]], float("nan"), float("inf"), 10**400], ids=["list", "nan", "inf", "huge"]
)
def test_every_value_is_checked(report, wrong):
    assert not any(map(is_accepted, spoil(report, wrong)))


@pytest.mark.parametrize("change", [{"size": True}, {"size": 1.5}, {"votes": 1}, {"state": None}], ids=str)
def test_similar_types_are_told_apart(report, change):
    assert not is_accepted(report | change)


@pytest.mark.parametrize("key", ["cluster_id", "version", "digest", "size", "voters", "view_age"])
def test_only_a_process_outside_the_view_may_lack_one(report, key):
    assert not is_accepted(report | {key: None})
    assert is_accepted(report | {key: None, "state": "joining"})


def test_the_manual_lists_the_declared_keys():
    table = FORMATS.read_text(encoding="utf-8").partition("| keys of `status` |")[2].partition("\n\n")[0]
    listed = {key for row in table.splitlines()[2:] for key in re.findall(r"`(\w+)`", row.split("|")[1])}
    assert listed == get_type_hints(Report).keys() - get_type_hints(ViewLists).keys()
