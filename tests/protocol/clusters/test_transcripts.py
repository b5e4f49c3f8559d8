"""Small clusters whose messages and events are compared with a file, for people to read.

Each function below is a scenario, and the file of its name in ``transcripts/`` is what the simulator's trace
shows of it. Its docstring says what to look at, and stands at the top of the file. After a change that is
meant, write the files anew and read what has changed::

    pytest tests/protocol/clusters/test_transcripts.py --rewrite-transcripts
    git diff tests/protocol/clusters/transcripts
"""

import inspect
from collections.abc import Callable
from pathlib import Path

import pytest

from rapid.settings import Settings
from rapid.simulation import World

TRANSCRIPTS = Path(__file__).with_name("transcripts")
WIDTH_OF_TIME = 12


class Recording:
    """A cluster, and what happens in it from the moment at which all its members are quiet.

    The messages that members receive are recorded only for those in ``readers``; all else for everybody.
    """

    def __init__(self, size: int, *readers: int, settings: Settings | None = None) -> None:
        self.world = World(1, settings, rejoin=False, trace_limit=100_000)
        self.members = self.world.add_members(size) if size else []
        if self.members:
            self.world.start()
            self.world.expect_agreement(within=30.0)
            self.world.run(5.0)
        self.readers = readers
        self.restart()

    def restart(self) -> None:
        """Forget what has happened so far."""
        self._began = self.world.now
        self._earlier = len(self.world.trace.lines())

    def lines(self) -> list[str]:
        """The events, with seconds since the beginning and without the port that all members share."""
        found = []
        for line in self.world.trace.lines()[self._earlier :]:
            seconds, event = max(0.0, float(line[:WIDTH_OF_TIME]) - self._began), line[WIDTH_OF_TIME:]
            kind, process = event.split()[:2]
            if kind != "receives" or process in {f"m{reader}:7400#1" for reader in self.readers}:
                found.append(f"{seconds:7.3f}{event}".replace(":7400", "").replace("#1", "").rstrip())
        return found


def bootstrap_of_three() -> Recording:
    """m0 founds a cluster alone. The view change that lets m1 and m2 in is one, since their requests wait
    for each other; both receive it as a snapshot."""
    recording = Recording(0, 0, 1, 2)
    recording.world.add_members(3)
    recording.world.start()
    recording.world.expect_agreement(within=10.0)
    return recording


def crash_in_a_cluster_of_five() -> Recording:
    """m3 crashes, and its host refuses connections. m0 receives the alerts of the other observers, each for
    the rings that it holds (the bits), then their votes for the same proposal: four of five decide."""
    recording = Recording(5, 0)
    recording.world.crash(recording.members[3])
    recording.world.expect_agreement(within=10.0)
    return recording


def join_through_a_relay() -> Recording:
    """m3 asks m0 to be let in, and m0 passes the request on to the other observers. Each reports m3 UP on its
    rings to the first voter, which proposes it. Once they have decided, m3 gets its view as a snapshot."""
    recording = Recording(3, 0, 1, 2, 3)
    recording.world.start(recording.world.add_members(1))
    recording.world.expect_agreement(within=10.0)
    return recording


def one_way_link() -> Recording:
    """Nothing that m1 sends reaches m2, for ten seconds. Each of the two finds the other one silent and
    reports it; nobody else does, so no view follows. Soon after the link is whole again both withdraw
    their reports."""
    recording = Recording(5, 0)
    world, (_, sender, receiver, *_) = recording.world, recording.members
    world.black_hole(sender, receiver, both=False)
    world.run(10.0)
    world.heal()
    world.run(100.0)
    return recording


def fast_round_that_fails() -> Recording:
    """m4 crashes while m3 is stopped. Three votes are not enough for the fast round, rank (1, 0). A second
    later m0 prepares rank (2, 1). All promise, and name their last vote; so m0 has to pick that value, and
    three votes at its rank decide. m3 learns of it when it runs again."""
    recording = Recording(5, 1, settings=Settings.lan(h=5))
    recording.world.pause(recording.members[3], 3.0)
    recording.world.crash(recording.members[4])
    recording.world.expect_agreement(within=10.0)
    return recording


def leave() -> Recording:
    """m2 reports itself as LEAVING, and votes for its own removal. It ends once it sees that
    another member knows of the decision. The first voter proposes the cut once a majority of the staying
    voters has answered a probe, collects the votes, and announces the decision."""
    recording = Recording(3, 0, 1, 2)
    recording.world.leave(recording.members[2])
    recording.world.expect_agreement(within=10.0)
    recording.world.run(1.0)
    return recording


def wave_of_leaves() -> Recording:
    """m4 to m7 leave together, in a cluster that is too large for a full mesh. Each reports itself on all
    rings, and the reports travel up a tree to m7, the first voter. When they pause, it proposes all in one
    cut, without their alerts. The others adopt that cut, and answer it with their votes."""
    recording = Recording(8, 0, 7, settings=Settings.lan(full_mesh_limit=4))
    recording.world.leave(recording.members[4:])
    recording.world.expect_agreement(within=10.0)
    recording.world.run(1.0)
    return recording


def change_of_keeper() -> Recording:
    """Three members renew their leases through the first voter, which then loses power. When its answer is a
    tenth of a lease late, the two others ask the second voter. That one queries the voters and answers, and
    is asked at once for the next renewal. No lease has ended, and no view has changed yet."""
    recording = Recording(3, 0, 1, 2)
    world = recording.world
    for process in world.live:
        world.call(process, lambda node, now: node.use_lease(True, now))
    world.run(8.0)
    recording.restart()
    world.run(1.0)
    world.crash(world.newest.first_voter, silent=True)
    world.run(2.5)
    return recording


SCENARIOS = (
    bootstrap_of_three,
    crash_in_a_cluster_of_five,
    join_through_a_relay,
    one_way_link,
    fast_round_that_fails,
    leave,
    wave_of_leaves,
    change_of_keeper,
)


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.__name__)
def test_a_scenario_has_the_messages_and_events_of_its_transcript(
    scenario: Callable[[], Recording], request: pytest.FixtureRequest
) -> None:
    comment = [f"# {line}" for line in (inspect.getdoc(scenario) or "").splitlines()]
    text = "\n".join([*comment, "", *scenario().lines(), ""])
    file = TRANSCRIPTS / f"{scenario.__name__}.txt"
    if request.config.getoption("--rewrite-transcripts", default=False):
        file.write_text(text, encoding="utf-8")
    assert text == file.read_text(encoding="utf-8"), "see the top of this file for how to write it anew"
