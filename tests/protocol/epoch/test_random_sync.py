"""Random sync lets members agree that the rings no longer connect."""

from collections.abc import Sequence
from random import Random

import pytest

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Endpoint, Member
from rapid.protocol.epoch.audience import ATTEMPTS_PER_TIMEOUT
from rapid.protocol.epoch.random_sync import RandomSync
from rapid.protocol.messages import GossipBatch, Message
from rapid.protocol.node import Node
from rapid.settings import Settings
from tests.protocol.harness import Net, agree, at
from tests.protocol.process import state_of
from tests.support.node_ids import id_of

SETTINGS = Settings(k=3, h=3, l=1, full_mesh_limit=1)


def three_of_seven_are_gone() -> tuple[Net, list[Node]]:
    """What has to do with votes is lost on all ways along the rings, where both ends live or not."""
    net = Net(settings=SETTINGS)
    nodes = net.form(7)
    configuration = nodes[0].configuration
    assert configuration is not None
    subjects = {endpoint: set(configuration.subjects(endpoint)) for endpoint in configuration.endpoints}

    def keep(source: Endpoint, to: Endpoint, message: Message) -> bool:
        if not isinstance(message, GossipBatch):
            return True
        votes = message.votes or message.prepares or message.promises or message.accepts
        return not votes or to not in subjects[source]

    net.keep = keep
    net.crash(*nodes[4:])
    return net, nodes[:4]


def test_members_that_the_rings_no_longer_connect_agree_by_random_sync() -> None:
    net, rest = three_of_seven_are_gone()
    assert net.until(lambda: agree(rest, 4), 60.0)
    assert all(node.stats["random_syncs"] for node in rest)


def test_without_random_sync_these_members_do_not_agree(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(RandomSync, "begin", lambda sync, now: None)
    net, rest = three_of_seven_are_gone()
    assert not net.until(lambda: agree(rest, 4), 60.0)


def test_no_random_sync_starts_when_the_fast_round_decides() -> None:
    net = Net(settings=Settings(k=3, h=3, l=1, full_mesh_limit=1))
    nodes = net.form(9)
    net.crash(nodes[8])
    assert net.until(lambda: agree(nodes[:8], 8))
    assert not any(node.stats["random_syncs"] for node in nodes)


class Drawer:
    """A member that exchanges state with random ones of ten."""

    def __init__(self, size: int = 10) -> None:
        members = [Member(Endpoint("10.0.0.1", port), id_of(0)) for port in range(7400, 7400 + size)]
        configuration = Configuration.of(ClusterId(bytes(ClusterId.SIZE)), 1, members, SETTINGS.k)
        self.me, *self.others = configuration.endpoints
        self.sync = RandomSync(configuration, self.me, SETTINGS, Random(1))

    def draw(self, times: int, failing: Sequence[Endpoint] = ()) -> list[Endpoint]:
        self.sync.begin(0.0)
        drawn = [self.sync.draw(failing, self.sync.due) for _ in range(times)]
        return [endpoint for endpoint in drawn if endpoint is not None]


def test_every_member_is_drawn_before_any_is_drawn_again() -> None:
    drawer = Drawer()
    assert set(drawer.draw(9)) == set(drawer.others)
    assert len(drawer.draw(5)) == 5


def test_one_member_is_drawn_in_each_probe_interval() -> None:
    drawer = Drawer()
    assert drawer.sync.due == float("inf")
    drawer.sync.begin(5.0)
    drawer.sync.begin(5.5)
    assert drawer.sync.due == 5.0 + SETTINGS.probe_interval
    drawer.sync.draw((), 7.0)
    assert drawer.sync.due == 7.0 + SETTINGS.probe_interval


def test_failing_members_are_not_drawn_until_they_recover() -> None:
    drawer = Drawer()
    assert set(drawer.draw(6, failing=drawer.others[3:])) == set(drawer.others[:3])
    assert drawer.draw(1, failing=drawer.others) == []
    assert drawer.sync.due < float("inf")
    assert drawer.draw(1)


@pytest.mark.parametrize(("heard", "silence"), [(0, True), (2, True), (3, False), (9, False)])
def test_answers_from_fewer_than_a_third_count_as_silence(heard: int, silence: bool) -> None:
    drawer = Drawer()
    for endpoint in drawer.draw(9)[:heard]:
        drawer.sync.on_heard(endpoint)
    assert drawer.sync.silence is silence


@pytest.mark.parametrize(
    ("drawn", "answered", "majority"),
    [
        (16, 8, None),
        (16, 12, None),
        (16, 13, True),
        (16, 4, None),
        (16, 3, False),
        (40, 20, True),
        (40, 19, False),
    ],
)
def test_a_sample_tells_of_a_majority_only_when_it_is_clear(
    drawn: int, answered: int, majority: bool | None
) -> None:
    """Of 41 members: all others are counted, with this one; of a sample the margin is twice its deviation."""
    drawer = Drawer(41)
    for endpoint in drawer.draw(drawn)[:answered]:
        drawer.sync.on_heard(endpoint)
    assert drawer.sync.majority is majority


def test_only_answers_of_recently_drawn_members_count() -> None:
    drawer = Drawer()
    drawer.sync.on_heard(drawer.others[0])
    assert drawer.sync.silence
    for endpoint in drawer.draw(9):
        drawer.sync.on_heard(endpoint)
    assert not drawer.sync.silence
    drawer.sync.forget()
    assert drawer.sync.silence


def test_a_sample_has_sixteen_members_and_is_drawn_again_until_it_is_forgotten() -> None:
    drawer = Drawer(41)
    sample = drawer.sync.draw_sample()
    assert len(set(sample)) == 16
    assert set(sample) <= set(drawer.others)
    for endpoint in sample:
        drawer.sync.on_heard(endpoint)
    assert drawer.sync.majority
    assert drawer.sync.draw_sample() == sample
    assert drawer.sync.silence, "only answers since the last draw count"
    drawer.sync.forget()
    assert drawer.sync.draw_sample() != sample


def test_a_sample_of_a_small_cluster_has_all_others() -> None:
    drawer = Drawer()
    assert set(drawer.sync.draw_sample()) == set(drawer.others)


def test_of_the_failing_members_those_are_drawn_that_have_not_ended() -> None:
    drawer = Drawer(41)
    failing, ended = drawer.others[:12], set(drawer.others[:2])
    assert set(drawer.sync.sample_failing(failing, ended)) == set(failing) - ended
    assert len(set(drawer.sync.sample_failing(drawer.others, ended))) == 16
    assert drawer.sync.sample_failing(failing[:2], ended) == []


def test_any_member_is_drawn_when_a_third_have_ended() -> None:
    """The observers that are left may be too few to report the others."""
    drawer = Drawer(9)
    assert set(drawer.sync.sample_failing((), set(drawer.others[:3]))) == set(drawer.others[3:])
    assert drawer.sync.sample_failing(drawer.others[:4], set(drawer.others[:3])) == [drawer.others[3]]
    drawer = Drawer(8)
    assert drawer.sync.sample_failing((), set(drawer.others[:2])) == []


def test_a_busy_member_draws_less_often_and_yet_several_times_in_one_quorum_timeout() -> None:
    drawer = Drawer(7)
    drawer.sync.draw((), 5.0, lag=0.1)
    assert drawer.sync.due == 7.0
    drawer.sync.draw((), 7.0, lag=10.0)
    assert drawer.sync.due == 7.0 + SETTINGS.quorum_timeout / 3


@pytest.mark.parametrize(("size", "lost", "majority"), [(5, 2, True), (5, 3, False), (4, 2, False)])
def test_the_other_voters_are_a_majority_while_fewer_than_half_are_lost(
    size: int, lost: int, majority: bool
) -> None:
    sync = RandomSync(state_of(size).configuration, at(0), SETTINGS, Random(1))
    assert sync.is_majority_without([at(99), *map(at, range(1, 1 + lost))]) is majority


@pytest.mark.parametrize(
    ("size", "voters", "me", "pause"),
    [(30, 3, 9, 0.1), (60, 3, 9, 0.2), (60, 3, 0, 0.1), (30, 1, 9, 0.3), (300, 1, 9, None)],
)
def test_a_crowd_without_votes_asks_its_few_voters_less_often(size, voters, me, pause) -> None:
    settings = Settings.lan(probe_interval=0.1, probe_timeout=0.05, probe_retry=0.05, quorum_timeout=3.0)
    members = [Member(at(n), id_of(n), votes=n < voters) for n in range(size)]
    sync = RandomSync(Configuration.of(ClusterId(bytes(16)), 1, members, 3), at(me), settings, Random(1))
    sync.begin(0.0)
    assert sync.due == pytest.approx(pause or settings.quorum_timeout / ATTEMPTS_PER_TIMEOUT)


@pytest.mark.parametrize(("lost", "pauses"), [(False, [1, 1, 1]), (True, [1, 2, 4])])
def test_a_voter_backs_off_only_without_a_quorum_and_until_there_is_news(lost, pauses) -> None:
    settings = Settings(probe_interval=1.0, quorum_timeout=60.0)
    sync = RandomSync(state_of(2).configuration, at(0), settings, Random(1))

    def draw_pause() -> float:
        sync.draw((), 0.0, lost=lost)
        return sync.due

    for reset in (lambda: sync.restart(0.0), sync.stop, lambda: sync.on_heard(at(1))):
        reset()
        assert [draw_pause() for _ in pauses] == pauses
