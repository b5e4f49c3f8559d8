"""Members that vote and members that do not, and cuts that update them, against a slow and obvious oracle."""

from dataclasses import replace

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from rapid.errors import ConfigurationError
from rapid.overlay.agreed_values import Value
from rapid.overlay.amendments import with_voter
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId

CLUSTER = ClusterId(b"c" * 16)
K = 4


def member(number: int, *, votes: bool = True, role: str = "", life: int = 0) -> Member:
    node_id = NodeId(life.to_bytes(8, "big") + number.to_bytes(8, "big"))
    return Member(Endpoint("m", 7000 + number), node_id, {"role": role} if role else {}, votes)


def of(*members: Member) -> Configuration:
    return Configuration.of(CLUSTER, 1, members, K)


def removal(of_member: Member, *, left: bool = False) -> Removal:
    return Removal(of_member.endpoint, of_member.node_id, left)


MEMBERS = st.builds(
    lambda number, votes, role, life: member(number, votes=votes, role=role, life=life),
    st.integers(0, 7),
    st.booleans(),
    st.sampled_from(["", "a", "b"]),
    st.sampled_from([0, 0, 0, 1]),
)
GROUPS = st.lists(MEMBERS, max_size=8, unique_by=lambda one: one.endpoint)
VIEWS = GROUPS.filter(lambda members: any(one.votes for one in members))
KEEP, REMOVE, REPLACE, UPDATE = range(4)


@st.composite
def views_and_cuts(draw: st.DrawFn) -> tuple[list[Member], Cut]:
    """A configuration and a cut of it. Now and then the cut has a change that does not apply."""
    view = draw(VIEWS)
    removed, joined, updated = [], [], []
    for one in view:
        action = draw(st.sampled_from([KEEP, REMOVE, REMOVE, REPLACE, UPDATE]))
        if action in (REMOVE, REPLACE):
            removed.append(removal(one, left=draw(st.booleans())))
        if action == REPLACE:
            joined.append(replace(one, node_id=NodeId(b"n" * 16), votes=draw(st.booleans())))
        if action == UPDATE:
            updated.append(replace(one, votes=draw(st.booleans())))
    taken = {one.endpoint for one in view}
    joined += [one for one in draw(GROUPS) if one.endpoint not in taken]
    wrong = draw(st.lists(MEMBERS, max_size=1)) if draw(st.integers(0, 9)) == 0 else []
    into = draw(st.sampled_from([joined, updated]))
    into += wrong
    return view, Cut.of(removed, joined, updated)


def outcome(before: list[Member], cut: Cut) -> dict[Endpoint, Member] | None:
    """The members after a cut, change by change; None when it does not apply. Voters are not considered."""
    members = {one.endpoint: one for one in before}
    updated = set()
    for removed in cut.removed:
        gone = members.pop(removed.endpoint, None)
        if gone is None or gone.node_id != removed.node_id:
            return None
    stayed = set(members)
    for joiner in cut.joined:
        if joiner.endpoint in members:
            return None
        members[joiner.endpoint] = joiner
    for one in cut.updated:
        if (
            one.endpoint not in stayed
            or members[one.endpoint].node_id != one.node_id
            or one.endpoint in updated
        ):
            return None
        members[one.endpoint] = one
        updated.add(one.endpoint)
    return members


def has_voter(members: dict[Endpoint, Member]) -> bool:
    """An empty configuration needs none."""
    return not members or any(one.votes for one in members.values())


ALL_GO_AND_ONE_COMES = (
    [member(0), member(1)],
    Cut.of([removal(member(0)), removal(member(1))], [member(2, votes=False)]),
)


@pytest.mark.slow
@given(views_and_cuts())
@example(ALL_GO_AND_ONE_COMES)
def test_a_cut_applies_as_its_changes_do_one_by_one(change: tuple[list[Member], Cut]) -> None:
    before, cut = change
    mine, expected = of(*before), outcome(before, cut)
    if expected is None or not has_voter(expected):
        assert mine.problem(cut) is not None
        with pytest.raises(ConfigurationError):
            mine.apply(cut)
        return
    assert mine.problem(cut) is None
    found, plain = mine.apply(cut), Configuration.of(CLUSTER, 2, expected.values(), K)
    assert found.members == plain.members
    assert found.digest == plain.digest
    assert found.voters == plain.voters
    assert (found.voter_count, found.all_vote) == (plain.voter_count, plain.all_vote)


@given(views_and_cuts())
@example(ALL_GO_AND_ONE_COMES)
def test_a_cut_leaves_a_voter_and_changes_nothing_else_for_that(change: tuple[list[Member], Cut]) -> None:
    before, cut = change
    expected = outcome(before, cut)
    if expected is None:
        return
    found = with_voter(of(*before), cut)
    if has_voter(expected):
        assert found is cut or found == cut
        return
    result = outcome(before, found)
    assert result is not None
    changed = [endpoint for endpoint in expected if result[endpoint] != expected[endpoint]]
    assert len(changed) == 1
    assert result[changed[0]] == replace(expected[changed[0]], votes=True)
    assert result.keys() == expected.keys()
    assert found.digest == Cut.of(found.removed, found.joined, found.updated).digest


def test_the_last_voter_gives_its_vote_to_a_member_that_has_not_just_declined_one() -> None:
    last, declines, other = member(0), member(1, votes=False), member(2, votes=False)
    cut = Cut.of([removal(last, left=True)], updated=[replace(declines, metadata={"role": "spot"})])
    made = with_voter(of(last, declines, other), cut)
    assert set(made.updated) == {*cut.updated, replace(other, votes=True)}


def test_a_member_that_may_have_failed_becomes_the_only_voter_only_without_another() -> None:
    last, *others = member(0), member(1, votes=False), member(2, votes=False)
    view, cut = of(last, *others), Cut.of([removal(last, left=True)])
    for doubtful, sound in (others, others[::-1]):
        assert with_voter(view, cut, {doubtful.endpoint}).updated == (replace(sound, votes=True),)
    assert len(with_voter(view, cut, {one.endpoint for one in others}).updated) == 1


def test_the_last_voter_keeps_its_vote_if_all_others_may_have_failed() -> None:
    last, other = member(0), member(1, votes=False)
    cut = Cut.of(updated=[replace(last, votes=False)])
    assert with_voter(of(last, other), cut, {other.endpoint}).updated == (last,)


@given(VIEWS)
def test_the_voters_are_the_members_that_vote_in_ring_order(members: list[Member]) -> None:
    view = of(*members)
    voters = [one.endpoint for one in view.members if one.votes]
    assert list(view.voters) == voters
    assert view.voter_count == len(voters)
    assert view.all_vote is (len(voters) == view.size)
    for one in members:
        place = voters.index(one.endpoint) if one.votes else None
        assert view.voter_index(one.endpoint) == place
        assert view.votes(one.endpoint) is one.votes
    assert view.voter_index(Endpoint("other", 1)) is None
    assert not view.votes(Endpoint("other", 1))
    assert view.count_voters([*view.endpoints, Endpoint("other", 1)]) == len(voters)


@given(VIEWS.filter(lambda members: sum(one.votes for one in members) > 1))
def test_on_each_ring_the_voters_follow_each_other(members: list[Member]) -> None:
    """So that each ring alone connects all of them."""
    view = of(*members)
    for number, ring in enumerate(view.rings):
        voters = [endpoint for endpoint in ring.endpoints if view.votes(endpoint)]
        for at, voter in enumerate(voters):
            assert view.voting_subjects(voter)[number] == voters[at - 1]


def test_a_configuration_needs_a_voter() -> None:
    with pytest.raises(ConfigurationError, match="none of its members votes"):
        of(member(0, votes=False))
    assert Configuration.of(CLUSTER, 1, [], K).size == 0


ONE = member(1, role="cache")


@pytest.mark.parametrize(
    "other",
    [
        replace(ONE, votes=False),
        replace(ONE, metadata={}),
        member(2, role="cache"),
        member(1, role="cache", life=1),
    ],
)
def test_the_digest_depends_on_every_field_of_an_update(other: Member) -> None:
    assert Cut.of(updated=[other]).digest != Cut.of(updated=[ONE]).digest


@pytest.mark.slow
@given(views_and_cuts(), views_and_cuts())
def test_cuts_with_updates_have_one_digest_only_when_equal(
    one: tuple[list[Member], Cut], other: tuple[list[Member], Cut]
) -> None:
    assert (one[1].digest == other[1].digest) == (one[1] == other[1])


@given(VIEWS, VIEWS)
def test_configurations_have_one_digest_only_when_their_members_are_equal(
    one: list[Member], other: list[Member]
) -> None:
    assert (of(*one).digest == of(*other).digest) == (set(map(repr, one)) == set(map(repr, other)))


def test_only_voters_that_have_not_left_count_as_failed() -> None:
    voter, other = member(0), member(1, votes=False)
    removals = [removal(voter), removal(voter, left=True), removal(other)]
    assert [of(voter, other).voters_failed([one]) for one in removals] == [1, 0, 0]


@pytest.mark.parametrize(("revision", "applies"), [(1, True), (2, False)])
def test_a_cut_applies_only_if_its_write_follows_the_current_revision(revision, applies):
    assert (of(member(0)).problem(Cut.of(writes=[Value("a", revision, b"x")])) is None) is applies


def test_a_summary_of_the_metadata_skips_a_group_without_any():
    assert list(of(member(0), member(1)).summarise_metadata(len)) == []
    assert list(of(member(0), member(1, role="a")).summarise_metadata(len)) == [2]
