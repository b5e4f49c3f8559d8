"""The fencing token and the leader of a view."""

import itertools
import operator
import random
import weakref
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

import rapid
from rapid import Endpoint, FencingToken, Member, NodeId, TokenError, View, ViewChange, ViewGap
from rapid.overlay.member import ClusterId

CLUSTER = "c0ffee" + 26 * "0"
OTHER = "bad" + 29 * "0"
VERSIONS = st.integers(0, 2**64 - 1)


def member(number: int, **metadata: str) -> Member:
    """The same for the same number; ids are spread as random ones are."""
    return Member(
        Endpoint(f"10.0.{number // 250}.{number % 250}", 7400),
        NodeId(random.Random(number).randbytes(16)),
        metadata,
    )


def view(*members: Member, version: int = 7, cluster_id: str = CLUSTER) -> View:
    return View(cluster_id, version, "d" * 32, members)


def numbers(least: int = 1, most: int = 40) -> st.SearchStrategy[list[int]]:
    return st.lists(st.integers(0, 10_000), min_size=least, max_size=most, unique=True)


# the token


def test_a_views_token_is_its_cluster_id_and_version() -> None:
    assert view().token == FencingToken(CLUSTER, 7)
    assert str(view().token) == f"{CLUSTER}:7"


@given(VERSIONS, VERSIONS)
def test_tokens_of_one_cluster_are_ordered_by_version(one: int, two: int) -> None:
    a, b = FencingToken(CLUSTER, one), FencingToken(CLUSTER, two)
    assert (a < b, a <= b, a == b) == (one < two, one <= two, one == two)
    assert (a > b, a >= b) == (one > two, one >= two)
    assert (bytes(a) < bytes(b)) == (one < two)
    assert max(a, b).version == max(one, two)
    assert (hash(a) == hash(b)) or one != two


@given(st.sampled_from([CLUSTER, OTHER, "0" * 32, "f" * 32]), VERSIONS)
def test_a_token_can_be_read_back_from_text_and_bytes(cluster_id: str, version: int) -> None:
    token = FencingToken(cluster_id, version)
    assert FencingToken.parse(str(token)) == token
    assert FencingToken.from_bytes(bytes(token)) == token
    assert len(bytes(token)) == 24


@pytest.mark.parametrize("compare", [operator.lt, operator.le, operator.gt, operator.ge, max])
def test_tokens_of_two_clusters_have_no_order(compare: Callable[..., object]) -> None:
    one, two = FencingToken(CLUSTER, 1), FencingToken(OTHER, 1)
    assert one != two
    assert len({one, two, FencingToken(CLUSTER, 1)}) == 2
    with pytest.raises(TokenError, match="different clusters"):
        compare(one, two)


def test_a_token_is_not_ordered_with_anything_else() -> None:
    token = FencingToken(CLUSTER, 1)
    something: list[Any] = [2, None, "2", (CLUSTER, 1)]
    for other in something:
        assert token != other
        for compare in (operator.lt, operator.le, operator.gt, operator.ge):
            with pytest.raises(TypeError):
                compare(token, other)


@pytest.mark.parametrize(
    "text",
    [
        "",
        ":",
        CLUSTER,
        f"{CLUSTER}:",
        f"{CLUSTER}:-1",
        f"{CLUSTER}:01",
        f"{CLUSTER}:1\n",
        f" {CLUSTER}:1",
        f"{CLUSTER}:\uff11",
        f"{CLUSTER}:1:2",
        f"{CLUSTER[1:]}:1",
        f"{CLUSTER.upper()}:1",
        f"{CLUSTER}:{2**64}",
        f"{CLUSTER}:1.0",
    ],
)
def test_text_that_is_not_a_token_is_rejected(text: str) -> None:
    with pytest.raises(TokenError, match="fencing token"):
        FencingToken.parse(text)


@pytest.mark.parametrize("size", [0, 16, 23, 25])
def test_bytes_that_are_not_a_token_are_rejected(size: int) -> None:
    with pytest.raises(TokenError, match=f"of {size} bytes"):
        FencingToken.from_bytes(bytes(size))


@pytest.mark.parametrize(
    "parts",
    [
        ("", 1),
        ("xy" * 16, 1),
        (CLUSTER, -1),
        (CLUSTER, 2**64),
        (CLUSTER.upper(), 1),
        (CLUSTER, True),
        (CLUSTER, "1"),
        (ClusterId.parse(CLUSTER), 1),
    ],
)
def test_invalid_parts_of_a_token_are_rejected(parts: tuple[str, Any]) -> None:
    with pytest.raises(TokenError):
        FencingToken(*parts)


# the leader


@given(numbers(), st.text(max_size=8), st.randoms(use_true_random=False))
def test_the_leader_follows_from_the_members_alone(chosen: list[int], name: str, rng: random.Random) -> None:
    members = [member(number) for number in chosen]
    leader = view(*members).leader(name=name)
    assert leader in members
    rng.shuffle(members)
    assert view(*members).leader(name=name) == leader


@given(numbers(least=2))
def test_the_leader_stays_when_other_members_are_removed(chosen: list[int]) -> None:
    members = [member(number) for number in chosen]
    leader = view(*members).leader()
    for gone in members:
        if gone != leader:
            assert view(*(m for m in members if m != gone)).leader() == leader


@given(numbers(least=2))
def test_only_a_joiner_can_replace_the_leader(chosen: list[int]) -> None:
    *members, joiner = (member(number) for number in chosen)
    assert view(*members, joiner).leader() in {view(*members).leader(), joiner}


@given(numbers())
def test_the_leader_is_the_same_in_later_versions_and_in_a_forced_cluster(chosen: list[int]) -> None:
    members = [member(number) for number in chosen]
    leader = view(*members).leader()
    assert view(*members, version=8).leader() == leader
    assert view(*members, version=8, cluster_id=OTHER).leader() == leader


def test_a_joiner_replaces_the_leader_of_n_members_with_probability_1_in_n_plus_1() -> None:
    # 1 + 1/2 + ... + 1/200 changes are expected while 200 join: 5.9, with a deviation of 2.1
    changes = []
    for history in range(50):
        members = [member(1000 * history + number) for number in range(200)]
        leaders = [view(*members[:size]).leader() for size in range(1, 201)]
        changes.append(1 + sum(a != b for a, b in itertools.pairwise(leaders)))
    assert 4.7 < sum(changes) / len(changes) < 7.1  # four deviations of the mean


def test_the_leader_is_the_same_in_all_releases() -> None:
    # members of different releases must agree: a change of these is a breaking one
    them = view(*(member(n) for n in range(30)))
    assert them.leader(name="\udc80") is not None  # as in the name of a file
    leaders = [them.leader(name=name) for name in ("", "backup", "schlüssel")]
    hosts = [leader.endpoint.host for leader in leaders if leader is not None]
    assert hosts == ["10.0.0.17", "10.0.0.5", "10.0.0.12"]


def test_a_leader_has_the_given_role() -> None:
    members = [member(n, role="web" if n % 3 else "db", rack=str(n % 2)) for n in range(30)]
    them = view(*members)
    for role in ("web", "db"):
        leader = them.leader(role=role)
        assert leader is not None
        assert leader.metadata["role"] == role
        assert leader == view(*(m for m in members if m.metadata["role"] == role)).leader()
    both = them.leader(role="db", where=lambda m: m.metadata["rack"] == "1")
    assert both is not None
    assert (both.metadata["role"], both.metadata["rack"]) == ("db", "1")
    assert them.leader(role="cache") is None
    assert them.leader(where=lambda m: False) is None
    assert view(member(1)).leader(role="web") is None, "no metadata, no role"


def test_leaders_under_different_names_are_spread_over_the_members() -> None:
    them = view(*(member(n) for n in range(10)))
    leaders = [them.leader(name=f"job {n}") for n in range(1000)]
    shares = [leaders.count(m) for m in them.members]
    assert sum((share - 100) ** 2 / 100 for share in shares) < 28, shares  # chi squared, 9 degrees: 1 in 1000


# members


def test_a_member_is_found_by_its_address_as_a_text_or_an_endpoint() -> None:
    them = view(member(1), member(2))
    for address in ("10.0.0.1:7400", Endpoint("10.0.0.1", 7400)):
        assert address in them
        assert them.member(address) == member(1)
    assert "10.0.0.3:7400" not in them
    assert them.member("10.0.0.3:7400") is None


def test_a_text_that_is_not_an_address_is_an_error() -> None:
    # "10.0.0.1" in view would be False for ever
    with pytest.raises(rapid.EndpointError, match="HOST:PORT"):
        "10.0.0.1" in view(member(1))  # noqa: B015 - it raises
    with pytest.raises(rapid.EndpointError, match="HOST:PORT"):
        view(member(1)).member("10.0.0.1")


def test_another_process_at_a_members_address_is_not_in_the_view() -> None:
    restarted = Member(member(1).endpoint, NodeId(b"r" * 16))
    assert member(1) in view(member(1))
    assert restarted not in view(member(1))


def test_a_member_that_was_updated_is_the_same_process() -> None:
    updated = view(replace(member(1, role="db"), votes=False))
    assert member(1) in updated
    assert updated.member(member(1).endpoint) != member(1)


def test_the_voters_are_in_the_order_of_the_members() -> None:
    them = view(*(replace(member(n), votes=n % 2 == 0) for n in (4, 1, 2, 3)))
    assert them.voters == (member(4), member(2))


def test_a_view_says_what_has_changed_since_an_earlier_one() -> None:
    restarted = Member(member(5).endpoint, NodeId(b"r" * 16))
    silent = replace(member(2), votes=False)
    before = view(member(1), member(2), member(3, role="db"), member(4), member(5))
    after = view(member(6), restarted, member(4, role="db"), silent, member(1), version=12)
    change = after.since(before)
    assert change == ViewChange(
        after,
        (member(6), restarted),
        tuple(rapid.Removal(member(n).endpoint, member(n).node_id) for n in (3, 5)),
        (member(4, role="db"), silent),
    )
    assert change.removed[0].member == member(3, role="db")
    assert after.since(after) == ViewChange(after, (), ())


# for people


def test_their_texts_are_short() -> None:
    them = view(*(member(n) for n in range(30)))
    assert repr(them) == "View(version=7, 30 members, leader 10.0.0.17:7400)"
    assert repr(view()) == "View(version=7, 0 members)"
    left, failed = (
        rapid.Removal(member(n).endpoint, member(n).node_id, left=left) for n, left in ((3, True), (4, False))
    )
    assert repr(ViewChange(view(member(1)), (member(1),), (left, failed))) == (
        "ViewChange(version=7, 1 member, +10.0.0.1:7400, -10.0.0.3:7400 (left), -10.0.0.4:7400 (failed))"
    )
    assert repr(ViewChange(view(member(1)), (), (), (member(1),))) == (
        "ViewChange(version=7, 1 member, 10.0.0.1:7400 (updated))"
    )
    assert repr(ViewChange(them, them.members, ())).endswith(", +10.0.0.5:7400, 24 more)")
    assert repr(ViewGap(them, 3)) == "ViewGap(version=7, 30 members, 3 skipped)"


# the ring


def test_a_view_keeps_its_rings() -> None:
    them = view(*(member(n, role="web" if n % 2 else "db") for n in range(6)))
    assert them.ring() is them.ring()
    assert them.ring(role="db") is them.ring(role="db")
    assert len({id(them.ring(replicas=n, role=role)) for n in (1, 2) for role in (None, "web")}) == 4
    assert {m.metadata["role"] for m in them.ring(role="db", where=lambda m: m != member(0)).members} == {
        "db"
    }
    assert member(0) not in them.ring(where=lambda m: m != member(0)).members


def test_a_view_with_rings_is_freed_without_the_garbage_collector() -> None:
    them = view(member(1))
    them.ring()
    gone = weakref.ref(them)
    del them
    assert gone() is None


def test_fencing_token_and_hash_ring_can_be_imported_from_the_package() -> None:
    assert rapid.FencingToken is FencingToken
    assert isinstance(view(member(1)).ring(), rapid.HashRing)


def test_a_view_has_a_length_and_can_be_iterated():
    members = member(1), member(2)
    assert (len(view(*members)), tuple(view(*members))) == (2, members)


def test_a_view_without_members_is_true():
    assert view()


def test_the_name_of_a_zone_is_not_taken_for_a_metadata_key():
    with pytest.raises(rapid.SettingsError, match="pass `where`"):
        view(member(1, zone="a"), member(2, zone="b")).ring(zone="a")


def test_a_zone_key_that_no_member_has_is_reported(monkeypatch):
    doubts = []
    monkeypatch.setattr("rapid._base.arguments.doubt_listeners", [lambda field, _: doubts.append(field)])
    view(member(1)).ring()
    view(member(1, rack="a"), member(2)).ring(zone="rack", where=lambda one: not one.metadata)
    assert doubts == []
    assert len(view(member(1), member(2)).ring(zone="rack").members) == 2
    assert doubts == ["zone"]
