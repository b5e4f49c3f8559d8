"""An item goes only to a member that offers its block, and every member can name its owner."""

from collections import Counter
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from structlog.testing import capture_logs

import rapid
from rapid import Endpoint, Member, NodeId, View
from rapid._features.work import reporter
from rapid.protocol.lease.offers import Offer

from .fakes import CLUSTER, Stage
from .service import SETTINGS, forever, in_virtual_time

MEMBERS = tuple(Member(Endpoint("host", port), NodeId(port.to_bytes(16, "big"))) for port in range(1, 10))


def stage_with(offers, members=MEMBERS):
    stage = Stage()
    offered = {member.endpoint: (offer,) for member, offer in offers.items()}
    view = View(CLUSTER, 1, "", members, offers=offered, follows_offers=True)
    stage.tell(rapid.ViewChange(view, (), ()))
    return stage


def offer_of(names, **options):
    stage = stage_with({})
    return (
        rapid.shards(stage, names, forever, **{"name": "", **options})
        ._create_offer(stage._services)
        ._replace(weight=1.0)
    )


@given(st.lists(st.text(max_size=4), unique=True, max_size=30), st.integers(1, 9))
def test_even_counts_differ_by_at_most_one_in_any_order_of_the_names(names, size):
    stage = stage_with(dict.fromkeys(MEMBERS[:size], offer_of(names, even=True)))
    block, reversed_block = (rapid.shards(stage, order, name="", even=True) for order in (names, names[::-1]))
    counts = Counter(block.owner(name) for name in names)
    assert set(counts) <= set(MEMBERS[:size])
    shares = [counts[member] for member in MEMBERS[:size]]
    assert max(shares) - min(shares) <= 1
    assert all(block.owner(name) == reversed_block.owner(name) for name in names)
    assert not names or block.shard_of("key") == reversed_block.shard_of("key")


def test_the_shard_of_a_key_is_fixed():
    block = rapid.shards(Stage(), 1000, name="")
    assert [block.shard_of(key) for key in ("acme", b"acme", 7, ("a", 1))] == [721, 721, 674, 580]


def test_of_two_lists_with_an_even_assignment_only_the_larger_group_works():
    old, new = offer_of(12, even=True), offer_of(16, even=True)
    stage = stage_with({MEMBERS[0]: old, MEMBERS[1]: new, MEMBERS[2]: new})
    assert {rapid.shards(stage, 12, name="", even=True).owner(shard) for shard in range(12)} == {None}
    assert {rapid.shards(stage, 16, name="", even=True).owner(shard) for shard in range(16)} == set(
        MEMBERS[1:3]
    )


def test_a_member_that_hands_off_gets_no_items():
    offer = Offer("singleton", "job", 2.0)
    for member in MEMBERS[:2]:
        stage = stage_with(dict.fromkeys(MEMBERS[:2], offer._replace(active=False)) | {member: offer})
        assert rapid.singleton(stage, name="job").owner() == member


@pytest.mark.parametrize(
    ("field", "make"),
    [
        ("names", lambda of: rapid.shards(of, 0, forever, name="")),
        ("names", lambda of: rapid.shards(of, True, forever, name="")),
        ("names", lambda of: rapid.shards(of, range(10**30), forever, name="")),
        ("name", lambda of: rapid.shards(of, 1, forever, name=1)),
        ("even", lambda of: rapid.shards(of, 1, forever, name="", even="no")),
        ("even", lambda of: rapid.shards(of, forever, forever, name="", even=True)),
        ("save", lambda of: rapid.shards(of, 1, name="", save=forever)),
        ("handoff_timeout", lambda of: rapid.shards(of, 1, forever, name="", handoff_timeout=0)),
        ("move_after", lambda of: rapid.shards(of, 1, forever, name="", move_after=2, retry=None)),
        ("handle", lambda of: rapid.singleton(of, name="", handle=forever, exclusive=False)),
    ],
)
def test_an_invalid_argument_is_refused_by_name(field, make):
    with pytest.raises(rapid.SettingsError, match=f"^{field}: "):
        make(Stage())


@in_virtual_time
async def test_each_block_goes_to_its_own_members_and_ends_alone(lab):
    a, b, agent = await lab.network.start(3, metadata={"role": "x"})
    names = [f"shard-{number}" for number in range(24)]
    jobs = await lab.enter(rapid.singleton(b, forever, name="new job"))
    mine = await lab.enter(rapid.shards(a, names, forever, name=""))
    async with rapid.shards(b, names, forever, name="") as theirs:
        await lab.steady([mine, theirs], names)
        await lab.until(lambda: jobs.token and agent.view.version == a.view.version)
        token, onlooker = jobs.token, rapid.shards(agent, names, name="")
        assert {name for name in names if onlooker.owner(name) == b.me} == set(theirs.running)
        assert all(member.metadata == {"role": "x"} for member in agent.view.members)
        survey = await agent.survey_work(timeout=30)
        assert set(survey) == {a.endpoint, b.endpoint}
        assert survey[a.endpoint] == a.work
        assert (a.work[0].items, set(a.work[0].sample)) == (24, set(mine.running))
        with pytest.raises(rapid.StateError, match="its own name"):
            await lab.enter(rapid.shards(a, names, name="", handle=forever))
    await lab.until(lambda: len(mine.running) == 24)
    assert jobs.token == token


@in_virtual_time
async def test_members_with_other_leases_and_lists_work_and_are_warned_of_by_name(lab, monkeypatch):
    monkeypatch.setattr(reporter, "CHECK_INTERVAL", 0.05)
    await lab.network.add()
    a, b = [await lab.network.add(votes=False, settings=replace(SETTINGS, lease=lease)) for lease in (2, 3)]
    with capture_logs() as logs:
        mine = await lab.enter(rapid.shards(a, range(30), forever, name=""))
        theirs = await lab.enter(rapid.shards(b, range(31), forever, name=""))
        await lab.until(lambda: mine.running and theirs.running)
        assert not set(mine.running) & set(theirs.running)
        for what in ("their lease", "their shards"):
            await lab.until(
                lambda what=what: any(
                    what in log["event"] and str(b.endpoint) in log["differing"] for log in logs
                )
            )
    assert b.lease.remaining <= 2
    await a.leave()
    await lab.until(lambda: b.lease.remaining > 2)


@in_virtual_time
async def test_a_block_needs_no_room_in_the_metadata(lab):
    cluster = await lab.network.add(metadata={"large": "x" * 16370})
    block = await lab.enter(rapid.shards(cluster, 4, forever, name="orders"))
    await lab.until(lambda: len(block.running) == 4)
