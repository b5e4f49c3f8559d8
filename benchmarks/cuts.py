"""Measures what a view change costs one member: ``python -m benchmarks.cuts``.

The first table has the CPU time of a small change in clusters of several sizes. The second has the longest
time for which a large join holds the event loop. One node is fed encoded frames, without sockets, and does
the driver's work for each output. Times are the thread's CPU time, without waiting for a core or a disk.
"""

import argparse
import gc
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import product
from multiprocessing import get_context
from pathlib import Path
from random import Random
from statistics import median
from tempfile import TemporaryDirectory
from time import thread_time

import rapid
from benchmarks.output import Result, record
from rapid._member.runtime.event_log import Lifecycle
from rapid._member.runtime.state_file import StateFile
from rapid.detection.alert import Alert, Status
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId
from rapid.proto.codec import Encoder
from rapid.proto.frames import FRAME_LIMIT, FrameReader, FrameWriter
from rapid.protocol import transitions
from rapid.protocol.messages import Decided, GossipBatch, Message, Snapshot
from rapid.protocol.node import Node
from rapid.protocol.options import NodeOptions
from rapid.protocol.outputs import Installed, Notify, Reply, Save, Send
from rapid.settings import Settings
from rapid.views.translator import ChangeTranslator

SETTINGS = Settings()
CLUSTER = ClusterId(bytes(range(16)))
ALL_RINGS = (1 << SETTINGS.k) - 1
CHANGES = 40
"""The number of small changes, of which the median is printed."""
TICK = 1e-4
"""The virtual seconds between two inputs."""


def make_member(number: int, entries: int, *, votes: bool = True) -> Member:
    """Return a member with a host of its own. Only its first metadata entry is unique."""
    host = f"10.{number >> 16}.{number >> 8 & 255}.{number & 255}"
    metadata = {f"key-{entry}": f"value-{entry or host}" for entry in range(entries)}
    return Member(Endpoint(host, 7400), NodeId.draw(Random(number)), metadata, votes)


def make_node(me: Member, *, durable: bool) -> Node:
    options = NodeOptions(settings=SETTINGS, metadata=me.metadata, votes=me.votes, durable=durable)
    return Node(me.endpoint, Random(0), options)


def encode_frames(message: Message) -> list[bytes]:
    """Return a message as its sender writes it."""
    return list(FrameWriter(message.sender, FRAME_LIMIT).frames(deque([Encoder().encode(message)])))


class Process:
    """A node with the work of its driver and transport. ``turns`` has the turns of its event loop."""

    def __init__(self, me: Member, state: Path | None = None) -> None:
        self.node = make_node(me, durable=state is not None)
        self.node._context.identity.member = me  # with the node id that the prepared configurations list
        self.turns: list[tuple[float, float]] = []
        """The seconds of each turn, and how many of them were garbage collection."""
        self.size = 0
        """The size of the application's view."""
        self._me = me
        self._now = 0.0
        self._collected = 0.0
        self._file = None if state is None else StateFile(state)
        self._encoder, self._translator, self._lifecycle = Encoder(), ChangeTranslator(), Lifecycle()
        self._unsent: deque[Iterator[bytes]] = deque()

    @contextmanager
    def turn(self) -> Iterator[None]:
        """Measure the enclosed work as one turn."""
        self._collected = 0.0
        gc.callbacks.append(self._time_collection)
        began = thread_time()
        yield
        seconds = thread_time() - began
        gc.callbacks.remove(self._time_collection)
        self.turns.append((seconds, self._collected))

    def _time_collection(self, phase: str, _: object) -> None:
        self._collected += thread_time() if phase == "stop" else -thread_time()

    def enter(self, configuration: Configuration) -> None:
        """Make the node a member of this configuration."""
        self.call(lambda now: transitions.enter(self.node._parts, configuration, (), now))

    def call(self, step: Callable[[float], object]) -> None:
        """Run one input of the node, and the steps that it leaves due."""
        while True:
            with self.turn():
                self._now += TICK
                step(self._now)
                self._carry_out()
            while self._unsent:
                with self.turn():
                    if next(self._unsent[0], None) is None:
                        self._unsent.popleft()
            if (due := self.node.deadline()) is None or due > self._now + TICK:
                return
            step = self.node.wake

    def wait_for(self, size: int) -> None:
        """Run the node's timers until the view has this size."""
        while self.size != size:
            self._now = self.node.deadline() or self._now
            if self._now > SETTINGS.join_timeout:
                raise RuntimeError(f"the view has {self.size} members instead of {size}")
            self.call(self.node.wake)

    def read(self, frames: list[bytes]) -> Iterator[Message]:
        """Decode frames, in the transport's steps."""
        reader = FrameReader(FRAME_LIMIT)
        for frame in frames:
            steps = reader.steps(reader.open(frame), _fail)
            while True:
                with self.turn():
                    messages = next(steps, None)
                if messages is None:
                    break
                yield from messages

    def receive(self, frames: list[bytes]) -> None:
        """Decode frames, and pass their messages to the node."""
        for message in self.read(frames):
            self.call(partial(self.node.receive, message))

    def send_snapshot(self, copies: int) -> None:
        """Encode the node's configuration for this many peers."""
        configuration = self.node.configuration
        assert configuration is not None
        for _ in range(copies):
            self.call(lambda _: self._send(Snapshot(self._me.endpoint, configuration)))

    def _send(self, message: Message) -> None:
        queue = deque([self._encoder.encode(message)])
        self._unsent.append(FrameWriter(self._me.endpoint, FRAME_LIMIT).frames(queue))

    def _carry_out(self) -> None:
        for output in self.node.drain():
            if isinstance(output, Send | Reply):
                self._send(output.message)
            elif isinstance(output, Save) and self._file is not None:
                self._file.save(output.state)
            elif isinstance(output, Notify) and isinstance(output.event, Installed):
                change = self._translator.change(output.event)
                assert isinstance(change, rapid.ViewChange)
                self._lifecycle.view_changed(change)
                self.size = change.view.size


def _fail(error: Exception) -> None:
    raise error


def report_and_decide(configuration: Configuration, cut: Cut, sender: Endpoint) -> list[list[bytes]]:
    """Return the frames of a cut's alerts, and those of its decision."""
    alerts = [Alert(None, member, Status.UP, ALL_RINGS) for member in cut.joined]
    alerts += [Alert(None, removal.member, Status.DOWN, ALL_RINGS) for removal in cut.removed]
    name = sender, configuration.cluster_id, configuration.version
    return [encode_frames(GossipBatch(*name, tuple(alerts))), encode_frames(Decided(*name, cut.digest, cut))]


# -- a small change


def measure_small(size: int, voters: int | None, entries: int) -> float:
    """Return the seconds in which a member handles one failure and one join. With ``voters`` it is none."""
    members = [make_member(n, entries, votes=voters is None or 0 < n <= voters) for n in range(size)]
    process, times = Process(members[0]), []
    process.enter(Configuration.of(CLUSTER, 1, members, SETTINGS.k))
    for number in range(CHANGES):
        gone, joiner = members[-1 - number], make_member(size + number, entries, votes=voters is None)
        cut = Cut.of([Removal(gone.endpoint, gone.node_id)], [joiner])
        configuration = process.node.configuration
        assert configuration is not None
        assert configuration.version == 1 + number, "each decision is installed"
        alerts, decision = report_and_decide(configuration, cut, members[1].endpoint)
        process.turns.clear()
        if voters is None:
            process.receive(alerts)
        process.receive(decision)
        times.append(sum(seconds for seconds, _ in process.turns))
    return median(times)


# -- a large join


def found(joiners: int, entries: int, state: Path | None) -> Process:
    """Report all joiners at a founder, which decides, and encodes the snapshot. Admission is not included."""
    process, members = (
        Process(make_member(0, entries), state),
        [make_member(1 + n, entries) for n in range(joiners)],
    )
    process.call(process.node.start)
    epoch = process.node.epoch
    assert epoch is not None
    for member in members:
        epoch.alert(member, Status.UP, ALL_RINGS, 0.0)
    process.wait_for(1 + joiners)
    process.send_snapshot(1)
    return process


def admit(joiners: int, entries: int, state: Path | None) -> Process:
    """Give a member of five the alerts about all joiners, and then the decision."""
    members = [make_member(number, entries) for number in range(5)]
    configuration = Configuration.of(CLUSTER, 1, members, SETTINGS.k)
    cut = Cut.of((), [make_member(5 + number, entries) for number in range(joiners)])
    alerts, decision = report_and_decide(configuration, cut, members[1].endpoint)
    del cut
    process = Process(members[0], state)
    process.enter(configuration)
    process.receive(alerts)
    process.receive(decision)
    process.wait_for(5 + joiners)
    return process


def encode_snapshot(size: int, entries: int) -> list[bytes]:
    members = [make_member(number, entries) for number in range(size)]
    return encode_frames(Snapshot(members[1].endpoint, Configuration.of(CLUSTER, 2, members, SETTINGS.k)))


def join(joiners: int, entries: int, state: Path | None) -> Process:
    """Give a joiner the snapshot, which it installs and encodes for ten others."""
    with get_context("spawn").Pool(1) as pool:  # elsewhere, so that this process has nothing cached
        frames = pool.apply(encode_snapshot, (1 + joiners, entries))
    process = Process(make_member(0, entries), state)
    [snapshot] = process.read(frames)
    assert isinstance(snapshot, Snapshot)
    process.enter(snapshot.configuration)
    process.send_snapshot(10)
    return process


PATHS = {"founder": found, "member": admit, "joiner": join}


def measure_large(path: str, durable: bool, joiners: int, entries: int) -> tuple[float, float, float]:
    """Return the longest turn, the longest without garbage collection, and the sum of all, in seconds."""
    with TemporaryDirectory() as directory:
        turns = PATHS[path](joiners, entries, Path(directory, "state") if durable else None).turns
    whole = [seconds for seconds, _ in turns]
    return max(whole), max(seconds - collected for seconds, collected in turns), sum(whole)


def measure_all(options: argparse.Namespace) -> Iterator[Result]:
    """Yield the results of both tables."""
    for size in options.sizes:
        for voters, variant in ((None, "all vote"), (5, "five others vote")):
            values = {"cpu_ms": 1000 * measure_small(size, voters, options.entries)}
            yield Result("small-cut", "rapid", size, values, variant)
    for durable, path, _ in product((False, True), PATHS, range(options.rounds)):
        with ProcessPoolExecutor(1, get_context("spawn")) as fresh:  # with empty caches
            times = fresh.submit(measure_large, path, durable, options.joiners, options.entries).result()
        names = ("longest_turn_ms", "without_collection_ms", "all_turns_ms")
        values = {name: 1000 * seconds for name, seconds in zip(names, times, strict=True)}
        yield Result("large-cut", "rapid", options.joiners, values, f"durable {path}" if durable else path)


def main() -> None:
    """Print both tables."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.cuts", description=__doc__)
    parser.add_argument("--sizes", type=int, nargs="+", default=[100, 1000, 10_000], metavar="N")
    parser.add_argument("--joiners", type=int, default=10_000, metavar="N", help="members of the large join")
    parser.add_argument("--entries", type=int, default=1, metavar="N", help="metadata entries of each member")
    parser.add_argument("--rounds", type=int, default=3, metavar="N", help="large joins for each median")
    options = parser.parse_args()
    if min(options.sizes) < 2 * CHANGES or min(options.joiners, options.rounds) < 1:
        parser.error(f"expected sizes of at least {2 * CHANGES}, and at least one joiner and one round")
    record(measure_all(options))


if __name__ == "__main__":
    main()
