"""Of processes that start together one founds the cluster."""

from dataclasses import replace
from functools import partial
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rapid.overlay.member import Endpoint
from rapid.protocol.join.bootstrap_election import SEEN_LIMIT, BootstrapElection
from rapid.protocol.join.contacts import CLUSTER_MEMORY
from rapid.protocol.messages import PROTOCOL_VERSION, JoinReply, JoinRequest, JoinStatus
from rapid.protocol.outputs import Event, Installed
from rapid.simulation import ANY, Link, Uniform, World
from tests.protocol.harness import at
from tests.protocol.joiner_harness import HERE, LAN, JoinerHarness, saying
from tests.support.node_ids import id_of

PATIENCE = 3 * LAN.join_attempt_timeout
"""How long one follows another."""


class Crowd:
    """``n`` processes that know the first ``seeds`` of them; ``expected`` shall have seen each other."""

    def __init__(self, seed: int, n: int, seeds: int, expected: int, link: Link, over: float = 0.0) -> None:
        self.world = World(seed)
        self.seeds = [Endpoint(f"m{number}", 7400) for number in range(seeds)]
        self.expected = expected
        self.founders: list[Endpoint] = []
        self.followers: list[list[Endpoint]] = []
        """Of each founder at its founding: who follows it at that moment, by its own clock."""
        self.world.add_members(n, seeds=self.seeds, expected=expected)
        self.world.link(ANY, ANY, link)
        self.world.subscribe(self._told)
        self.world.start(over=over)

    @classmethod
    def drawn(cls, seed: int) -> Crowd:
        """Of any size, among links of any quality."""
        rng = Random(seed)
        n = rng.randint(2, 7)
        link = Link(
            loss=rng.choice((0.0, 0.3, 0.6, 0.9)),
            reordering=rng.choice((0.0, 0.2, 0.6, 1.0)),
            late=Uniform(0.0, rng.choice((0.5, 3.0, 8.0))),
        )
        return cls(seed, n, rng.randint(1, n), rng.randint(2, n), link, rng.choice((0.0, 2.0, 6.0)))

    def _told(self, endpoint: Endpoint, event: Event) -> None:
        if not isinstance(event, Installed) or event.configuration.version != 1:
            return
        self.founders.append(endpoint)
        following = []
        for life in self.world.live:
            joining = life.node._parts.state.attempt
            candidate = joining.founding._election if joining is not None else None
            if candidate is not None and candidate.candidate == endpoint:
                clock = life.clock(self.world.now)
                following += [life.host.endpoint] if candidate._has_granted(clock) else []
        self.followers.append(following)


@settings(max_examples=40, derandomize=True)
@given(
    seed=st.integers(0, 1 << 30),
    n=st.integers(2, 7),
    seeds=st.integers(1, 7),
    expected=st.integers(2, 7),
    loss=st.sampled_from([0.0, 0.3, 0.6, 0.9]),
    reordering=st.sampled_from([0.0, 0.3, 1.0]),
    late=st.sampled_from([0.5, 3.0, 8.0]),
    over=st.sampled_from([0.0, 2.0, 6.0]),
)
def test_exactly_one_process_founds_the_cluster_once_messages_arrive(
    seed: int, n: int, seeds: int, expected: int, loss: float, reordering: float, late: float, over: float
) -> None:
    link = Link(loss=loss, reordering=reordering, late=Uniform(0.0, late))
    crowd = Crowd(seed, n, min(seeds, n), min(expected, n), link, over)
    crowd.world.run(12.0)
    assert len(crowd.founders) <= 1
    crowd.world.heal()
    crowd.world.expect_agreement(30.0)
    assert len(crowd.founders) == 1


@pytest.mark.parametrize(("n", "seeds", "expected"), [(3, 3, 3), (5, 3, 3), (20, 5, 20), (6, 1, 4)])
def test_processes_that_start_together_soon_form_one_cluster(n: int, seeds: int, expected: int) -> None:
    crowd = Crowd(1, n, seeds, expected, Link())
    assert crowd.world.expect_agreement(10.0) < 5.0
    assert crowd.founders == [min(crowd.seeds)]


def test_no_cluster_is_founded_before_the_expected_number_of_processes_runs() -> None:
    world = World(1)
    seeds = ["m0:7400", "m1:7400", "m2:7400"]
    members = world.add_members(4, seeds=seeds, expected=4)
    world.start(members[:3])
    world.run(20.0)
    assert not any(life.views for life in world.live)
    world.start(members[3])
    assert world.expect_agreement(10.0) < 5.0


def test_a_cluster_is_founded_without_a_seed_that_never_starts() -> None:
    world = World(1)
    members = world.add_members(5, seeds=["m0:7400", "m1:7400", "m2:7400"], expected=3)
    world.start(members[1:])
    world.expect_agreement(10.0)
    assert world.live[0].views[0].configuration.version == 1, "the lowest of the seeds that are there"


def test_half_of_the_seeds_do_not_found_a_cluster() -> None:
    """The other half could do the same."""
    world = World(1)
    members = world.add_members(6, seeds=["m0:7400", "m1:7400", "m2:7400", "m3:7400"], expected=2)
    world.partition([[members[0], members[1], members[4]], [members[2], members[3], members[5]]])
    world.start()
    world.run(20.0)
    assert not any(life.views for life in world.live)


@pytest.mark.parametrize(("running", "founds"), [((0, 1), True), ((0, 3), True), ((1, 2), False)])
def test_only_the_lowest_seed_wins_a_tie_with_unused_addresses(
    running: tuple[int, ...], founds: bool
) -> None:
    world = World(1)
    members = world.add_members(4, seeds=["m3:7400", "m2:7400", "m1:7400", "m0:7400"], expected=2)
    world.start([members[number] for number in running])
    world.run(10.0)
    assert [bool(life.views) for life in world.live] == [founds, founds]


@pytest.mark.parametrize("form", ["10.0.0.{}:7400", "[fd00::{}]:7400"])
@pytest.mark.parametrize(("hosts", "running", "founds"), [(3, 3, True), (5, 3, True), (5, 2, False)])
def test_a_host_with_ipv4_and_ipv6_counts_once(form: str, hosts: int, running: int, founds: bool) -> None:
    world = World(1)
    seeds = [
        each.format(host) for each in ("10.0.0.{}:7400", "[fd00::{}]:7400") for host in range(1, hosts + 1)
    ]
    for host in range(running):
        world.add(form.format(hosts - host), seeds=seeds, expected=2)
    world.start()
    world.run(10.0)
    assert [bool(life.views) for life in world.live] == [founds] * running


def test_a_founder_has_enough_grants_at_the_moment_of_founding() -> None:
    for seed in range(60):
        crowd = Crowd.drawn(seed)
        crowd.world.run(25.0)
        for founder, followers in zip(crowd.founders, crowd.followers, strict=True):
            assert len(followers) + 1 >= crowd.expected
            votes = sum(seed in crowd.seeds for seed in (founder, *followers))
            assert 2 * votes + (founder == min(crowd.seeds)) > len(crowd.seeds)


# -- one of them


def among(*seeds: int, me: int = 0, expected: int = 3) -> JoinerHarness:
    return JoinerHarness(*map(at, seeds), me=me, founds=True, expected=expected)


def wanting_in(number: int, *, candidate: bool = True) -> JoinRequest:
    node_id = id_of(number)
    return JoinRequest(at(number), node_id, PROTOCOL_VERSION, LAN.k, LAN.h, LAN.l, None, 1, candidate)


def test_a_process_becomes_a_candidate_once_it_has_seen_enough_others() -> None:
    joiner = among(0, 1, 2)
    joiner.seeds[at(1)] = saying(JoinStatus.NOT_A_MEMBER, at(1))
    joiner.run(3.0)
    assert not any(request.sender_is_candidate for request in joiner.join_requests)
    joiner.joining.on_requested(wanting_in(7, candidate=False), joiner.now)
    joiner.run(2.0)
    assert joiner.join_requests[-1].sender_is_candidate


def test_a_process_is_not_a_candidate_while_a_lower_seed_asks_it() -> None:
    joiner = among(0, 1, 2, me=1, expected=2)
    joiner.seeds[at(0)] = saying(JoinStatus.NOT_A_MEMBER, at(0))
    for _ in range(5):
        joiner.joining.on_requested(JoinRequest(at(0), id_of("s"), 1, 10, 9, 3), joiner.now)
        joiner.run(1.0)
    assert not any(request.sender_is_candidate for request in joiner.join_requests)
    joiner.run(2 * PATIENCE)
    assert joiner.join_requests[-1].sender_is_candidate, "the lower one still answers, but no longer asks"


def test_grants_of_processes_that_are_not_seeds_count_only_for_the_number() -> None:
    joiner = among(0, 1, 2)
    for number in (1, 2):
        joiner.seeds[at(number)] = saying(JoinStatus.NOT_A_MEMBER, at(number))
    for number in (7, 8):
        joiner.seeds[at(number)] = saying(JoinStatus.GRANTED, at(number))
        joiner.joining.on_requested(wanting_in(number, candidate=False), joiner.now)
    joiner.run(2.0)
    assert joiner.founded is None, "three processes, but one seed of three"
    joiner.seeds[at(2)] = saying(JoinStatus.GRANTED, at(2))
    joiner.run(2.0)
    assert joiner.founded is not None


def test_a_process_grants_one_candidate_at_a_time() -> None:
    joiner = among(0, 1, 2, me=9)
    follows = partial(joiner.joining.on_requested, now=joiner.now)
    assert follows(wanting_in(1)) is JoinStatus.GRANTED
    assert follows(wanting_in(0)) is JoinStatus.NOT_A_MEMBER
    assert follows(wanting_in(1)) is JoinStatus.GRANTED
    later = joiner.now + PATIENCE
    assert joiner.joining.on_requested(wanting_in(0), later - 0.001) is JoinStatus.NOT_A_MEMBER
    assert joiner.joining.on_requested(wanting_in(0), later) is JoinStatus.GRANTED


def test_a_process_that_has_granted_does_not_found_a_cluster() -> None:
    joiner = among(0, 1, 2, me=1)
    assert joiner.joining.on_requested(wanting_in(0), 0.0) is JoinStatus.GRANTED
    for number in (2, 7):
        joiner.seeds[at(number)] = saying(JoinStatus.GRANTED, at(number))
        joiner.joining.on_requested(wanting_in(number, candidate=False), joiner.now)
    joiner.run(PATIENCE - 0.01)
    assert joiner.founded is None
    joiner.run(2 * PATIENCE)
    assert joiner.founded is not None, "the other one has not come back"


def test_a_process_that_knows_of_a_cluster_neither_grants_nor_founds() -> None:
    joiner = among(0, 1, 2, expected=2)
    joiner.joining.on_probed(at(5), HERE, 3, joiner.now)
    assert joiner.joining.on_requested(wanting_in(1), joiner.now) is JoinStatus.NOT_A_MEMBER
    for number in (1, 2):
        joiner.seeds[at(number)] = saying(JoinStatus.GRANTED, at(number))
    joiner.run((CLUSTER_MEMORY - 1) * LAN.join_attempt_timeout)
    assert joiner.founded is None
    joiner.run(4 * LAN.join_attempt_timeout)
    assert joiner.founded is not None


def test_a_seed_with_two_addresses_counts_once() -> None:
    joiner = among(0, 50, expected=2)
    own = JoinReply(at(0), JoinStatus.NOT_A_MEMBER, None, 0, (), "", joiner.member.node_id, 1)
    joiner.seeds[at(50)] = lambda request: replace(own, attempt=request.attempt)
    joiner.seeds[at(7)] = saying(JoinStatus.GRANTED, at(7))
    joiner.joining.on_requested(wanting_in(7, candidate=False), joiner.now)
    joiner.run(5.0)
    assert joiner.founded is not None


def test_a_grant_that_arrives_too_late_does_not_count() -> None:
    joiner = among(0, 1, expected=2)
    joiner.seeds[at(1)] = saying(JoinStatus.NOT_A_MEMBER, at(1))
    joiner.run(2.0)
    asked = joiner.join_requests[-1]
    assert asked.sender_is_candidate
    joiner.seeds.clear()
    joiner.run(PATIENCE)
    joiner.joining.on_replied(saying(JoinStatus.GRANTED, at(1))(asked), joiner.now)
    assert joiner.founded is None


def test_an_expired_grant_does_not_count() -> None:
    joiner = among(0, 1, 2)
    joiner.seeds[at(1)] = saying(JoinStatus.GRANTED, at(1))
    joiner.seeds[at(2)] = saying(JoinStatus.NOT_A_MEMBER, at(2))
    joiner.run(2.0)
    joiner.seeds[at(1)] = saying(JoinStatus.NOT_A_MEMBER, at(1))
    joiner.run(PATIENCE)
    joiner.seeds[at(2)] = saying(JoinStatus.GRANTED, at(2))
    joiner.run(1.0)
    assert joiner.founded is None


# -- the room by itself


def candidate(
    *others: int, me: int = 1, expected: int = 2, seeds: int = 2, is_seed: bool = True
) -> BootstrapElection:
    """One that has seen these other seeds at time 0."""
    made = BootstrapElection(at(me), expected, LAN)
    made.seeds, made.is_seed = seeds, is_seed
    for other in others:
        made.on_seen(at(other), True, 0.0)
    return made


def test_a_new_election_knows_nothing_of_its_seeds() -> None:
    made = BootstrapElection(at(1), 1, LAN)
    assert (made.seeds, made.is_seed, made.seen) == (0, False, [])


def test_a_grant_lasts_three_join_attempts() -> None:
    made = BootstrapElection(at(1), 2, replace(LAN, join_attempt_timeout=2.0))
    assert made.grant(at(0), 0.0)
    assert not made.grant(at(2), 5.999)
    assert made.grant(at(2), 6.0)


def test_the_lowest_seed_that_has_seen_enough_is_a_candidate() -> None:
    assert candidate(2).is_candidate(0.0)
    assert not candidate(0).is_candidate(0.0), "there is a lower seed"
    assert not candidate(2, 0, expected=3).is_candidate(0.0)
    assert not candidate(2, expected=3).is_candidate(0.0), "two of three"
    assert not candidate(2, is_seed=False).is_candidate(0.0)
    assert candidate(expected=1).is_candidate(0.0)
    alone = candidate()
    assert not alone.is_candidate(0.0)
    alone.on_seen(at(0), False, 0.0)
    assert alone.is_candidate(0.0), "a lower process that is no seed"
    assert alone.seen == [at(0)]


def test_processes_that_are_no_longer_seen_do_not_count() -> None:
    several = candidate(0, 2)
    several.on_seen(at(2), True, 1.0)
    assert not several.is_candidate(PATIENCE)
    assert several.seen == [at(0), at(2)]
    assert several.is_candidate(PATIENCE + 0.001), "the lower seed is gone"
    assert several.seen == [at(2)]
    assert not several.is_candidate(PATIENCE + 1.001), "and so is the other"
    assert several.seen == []
    mixed = candidate()
    mixed.on_seen(at(7), False, 0.0)
    assert not mixed.is_candidate(PATIENCE + 0.001), "one that was no seed is forgotten, too"


def test_a_process_is_a_candidate_again_once_its_own_grant_has_expired() -> None:
    follower = candidate(2)
    assert follower.grant(at(0), 0.5)
    assert not follower.is_candidate(PATIENCE)
    follower.on_seen(at(2), True, PATIENCE)
    assert not follower.is_candidate(0.499 + PATIENCE)
    assert follower.is_candidate(0.5 + PATIENCE)


@pytest.mark.parametrize(("expected", "challenges"), [(2, True), (3, False)])
def test_a_seed_challenges_a_lower_one_that_does_not_win_only_if_the_rest_suffice(expected, challenges):
    second = candidate(0, 2, expected=expected, seeds=3)
    for now in (0.0, PATIENCE - 0.001, PATIENCE):
        for number in (0, 2):
            second.on_requested(wanting_in(number, candidate=False), True, now)
        assert second.challenges(now) == second.is_candidate(now) == (challenges and now == PATIENCE)


def test_a_challenge_lets_a_vote_expire_but_does_not_end_it():
    voter = candidate(me=5, seeds=9)
    assert voter.grant(at(0), 0.0)
    voter.on_challenged(at(1), 1.0)
    assert not voter.grant(at(0), 1.0)
    assert not voter.grant(at(1), PATIENCE - 0.001)
    assert voter.grant(at(1), PATIENCE)
    assert voter.grant(at(0), 2 * PATIENCE), "the challenger has fallen silent"


def test_a_non_seed_grants_any_candidate_and_a_seed_only_lower_ones() -> None:
    assert candidate(is_seed=False).grant(at(2), 0.0)
    assert not candidate().grant(at(2), 0.0)
    assert candidate().grant(at(0), 0.0)


def test_a_founder_needs_enough_grants_and_a_majority_of_the_seeds() -> None:
    assert candidate(2).on_granted(at(2), 0.0, 0.0)
    three = candidate(2, 3, expected=3, seeds=3)
    assert not three.on_granted(at(2), 0.0, 0.0), "two processes of three"
    assert three.on_granted(at(3), 0.0, 0.0)
    half = candidate(2, seeds=4)
    half.on_seen(at(7), False, 0.0)
    assert not half.on_granted(at(7), 0.0, 0.0), "one seed of four"
    assert not half.on_granted(at(2), 0.0, 0.0), "two of four are no majority"
    majority = candidate(2, seeds=3)
    assert majority.on_granted(at(2), 0.0, 0.0), "two of three"


def test_a_grant_counts_from_its_request_and_until_it_expires() -> None:
    asked = candidate(2, 3, expected=3, seeds=3)
    assert not asked.on_granted(at(2), 1.0, 2.0)
    assert asked.on_granted(at(3), 2.0, 1.0 + PATIENCE - 0.001)
    late = candidate(2, 3, expected=3, seeds=3)
    assert not late.on_granted(at(2), 1.0, 2.0)
    assert not late.on_granted(at(3), 2.0, 1.0 + PATIENCE)


def test_a_candidate_that_grants_another_loses_its_own_grants() -> None:
    turned = candidate(2, 3, expected=3, seeds=3)
    assert not turned.on_granted(at(2), 0.0, 0.0)
    assert turned.grant(at(0), 0.0)
    assert not turned.on_granted(at(3), 0.5, 0.5)
    assert not turned.on_granted(at(3), PATIENCE, PATIENCE), "those of the time before have gone elsewhere"
    assert turned.on_granted(at(2), PATIENCE, PATIENCE)


def test_a_vote_that_nobody_has_asked_for_founds_no_cluster() -> None:
    """A process that does not vote, or is not a seed, never asks for one."""
    joiner = JoinerHarness(at(1), at(2), founds=True, expected=2)
    joiner.seeds[at(1)] = saying(JoinStatus.GRANTED, at(1))
    joiner.seeds[at(2)] = saying(JoinStatus.GRANTED, at(2))
    joiner.run(5.0)
    assert joiner.founded is None


def test_the_memory_of_processes_that_ask_this_one_is_bounded() -> None:
    election = BootstrapElection(at(0), 2, LAN)
    for number in range(SEEN_LIMIT + 10):
        election.on_seen(Endpoint(f"h{number}", 1), False, 0.0)
    election.on_seen(Endpoint("h0", 1), True, 1.0)
    assert len(election.seen) == SEEN_LIMIT
