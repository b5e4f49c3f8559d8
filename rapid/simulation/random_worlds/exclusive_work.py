"""Holds items for as long as the lease protocol allows, and checks that none has two holders at once.

This tests the protocol's leases (docs/internals/ownership.md). Shards, hand-offs, calls and schedules are not
imitated: their real code runs in :mod:`rapid.testing`.
"""

from collections import deque
from collections.abc import Callable
from functools import lru_cache, partial
from math import inf
from random import Random

import xxhash

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Endpoint
from rapid.protocol.lease.ownership import Ownership
from rapid.protocol.outputs import Event, Evicted, Installed, LeaseRenewed
from rapid.simulation.engine.process import Process
from rapid.simulation.random_worlds.one_owner import Item, OneOwner, Worker
from rapid.simulation.world import World

NAMES = tuple(f"item-{number}" for number in range(8))
PAUSE_CHECK = 0.05
"""Seconds after which a suspended application tries again to do what is due."""

MOMENT = 1e-6
"""Seconds that an application wakes late, because converting times between clocks may round them down."""


@lru_cache(maxsize=4 * len(NAMES))  # every member asks the same
def owner_of(name: str, configuration: Configuration) -> Endpoint:
    """Return the member that a configuration gives an item to: the one with the highest hash."""
    draws = (
        (xxhash.xxh64_intdigest(member.node_id + name.encode()), member.endpoint)
        for member in configuration.members
    )
    return max(draws)[1]


class Application:
    """A minimal user of leases: it starts the items that are free, and releases those that it has lost.

    It learns of views ``lag`` seconds late, and needs ``drain`` seconds to end work. ``begins`` is called
    with each item that it begins to work on.
    """

    def __init__(
        self,
        world: World,
        process: Process,
        begins: Callable[[Application, Configuration, Item], None],
        lag: float,
        drain: float,
    ) -> None:
        self.process = process
        self._world = world
        self._begins = begins
        self._lag = lag
        self._drain = drain
        self._ownership: Ownership[Item] = Ownership(process.host.settings.lease)
        self._hands: dict[Item, float] = {}
        """The running items, each with its deadline; infinite for items that it still owns."""
        self._clusters: dict[Item, ClusterId] = {}
        """The cluster in which the work on each item last began."""
        self._events = deque[Event]()
        """The events that the application has not handled yet, other than leases."""
        self._view: Configuration | None = None
        self._released: Configuration | None = None
        self._wakes_at = inf

    def works_on(self, item: Item) -> bool:
        """Return whether the application may be working on the item at this instant.

        A suspended process counts until its lease ends, and so does one that has left: its application may
        not know that yet.
        """
        until = min(self._hands.get(item, -inf), self._ownership.until)
        runs = self.process.alive or self.process.ended_by is not None
        return runs and self.process.clock(self._world.now) < until

    def work(self) -> list[tuple[Item, ClusterId]]:
        """Return the items that this application may be working on now, each with its cluster id."""
        return [(item, self._clusters[item]) for item in self._hands if self.works_on(item)]

    def start(self) -> None:
        self._world.call(self.process, lambda node, now: node.use_lease(True, now))

    def notify(self, event: Event) -> None:
        """Queue an event. Leases arrive separately, and may overtake views."""
        if isinstance(event, LeaseRenewed):
            self._later(0.0, partial(self._handle, event))
        else:
            self._events.append(event)
            # the oldest one, because a suspension may delay the calls differently
            self._later(self._lag, lambda: self._handle(self._events.popleft()))

    def _later(self, delay: float, action: Callable[[], None]) -> None:
        """Call ``action`` after a delay, or after the process resumes if it is suspended then."""

        def act() -> None:
            if self.process.paused:
                self._world.after(PAUSE_CHECK, act)
            elif self.process.alive:
                action()

        self._world.after(delay, act)

    def _handle(self, event: Event) -> None:
        now, ownership = self._expire(), self._ownership
        lost = list[Item]()
        match event:
            case Installed(view, _, skipped):
                me, unseen = self.process.host.endpoint, bool(skipped) or self._view is None
                items = [(self.process.service, name) for name in NAMES if owner_of(name, view) == me]
                lost = ownership.follow(view.cluster_id, view.version, items, now, skipped=unseen)
                self._view = view
            case LeaseRenewed():
                ownership.on_renewed(event.cluster_id, event.version, event.until, settled=event.settled)
            case Evicted():
                self._view = None
                lost = ownership.lose_all()
        self._lose(lost)
        self._act()

    def _lose(self, items: list[Item]) -> None:
        until = self._ownership.loss.until
        for item in items:
            if item in self._hands:
                self._hands[item] = min(self._hands[item], until)
                self._later(self._drain, partial(self._end, item))

    def _end(self, item: Item) -> None:
        if self._hands.get(item, inf) < inf:
            del self._hands[item]
            self._act()

    def _expire(self) -> float:
        """Drop the work whose lease has ended, and return the current time."""
        now, until = self.process.clock(self._world.now), self._ownership.until
        self._hands = {item: end for item, end in self._hands.items() if now < min(end, until)}
        return now

    def _act(self) -> None:
        """Tell the node once the work on lost items has ended, and start the items that may start now."""
        now, view = self._expire(), self._view
        has_ended = all(end == inf for end in self._hands.values())
        if view is not None and view is not self._released and has_ended:
            self._released = view
            self._world.call(self.process, lambda node, at: node.release(view.cluster_id, view.version, at))
        for item in self._ownership.free(now):
            if item not in self._hands:
                assert view is not None, "only a view gives items"
                self._begins(self, view, item)
                self._clusters[item] = view.cluster_id
                self._hands[item] = inf
        due = min((self._ownership.due(now), *self._hands.values()))
        at = self.process.when(due)
        if at < self._wakes_at:
            self._wakes_at = at
            self._later(max(0.0, at - self._world.now) + MOMENT, self._wake)

    def _wake(self) -> None:
        self._wakes_at = inf
        self._act()


class ExclusiveWork:
    """Runs an :class:`Application` on some processes, and raises if two work on one item simultaneously.

    Args:
        share: The fraction of the processes that run an application.
        lag: The most seconds that an application learns of views late.
        drain: The most seconds that an application takes to end its work.
    """

    def __init__(
        self, world: World, rng: Random, *, share: float, lag: float = 0.0, drain: float = 0.1
    ) -> None:
        self._world = world
        self._rng = rng
        self._share = share
        self._lag = lag
        self._drain = drain
        self._applications: dict[int, Application | None] = {}
        """The application of each process, by number; None for one without exclusive work."""
        self._one_owner = OneOwner(world, self.workers)
        world.subscribe(self._on_event)

    def workers(self) -> dict[Item, list[Worker]]:
        """Return the processes that work on each item now, in any cluster."""
        found: dict[Item, list[Worker]] = {}
        for application in filter(None, self._applications.values()):
            for item, cluster_id in application.work():
                found.setdefault(item, []).append((application.process, cluster_id))
        return found

    def owners(self, cluster_id: ClusterId, name: str) -> list[Process]:
        """Return the processes of one cluster that work on this item now."""
        workers = (worker for item, found in self.workers().items() if item[1] == name for worker in found)
        return [process for process, cluster in workers if cluster == cluster_id]

    def neglected(self) -> str | None:
        """Describe an item whose owner is not working on it, or return None.

        Of several clusters of one service, only one has to work.
        """
        workers = self.workers()
        problems: dict[int, dict[ClusterId, str]] = {}
        for process in self._world.live:
            view = process.membership
            if view is None or not self._world.has_quorum(view):
                continue
            of_service = problems.setdefault(process.service, {})
            of_service.setdefault(view.cluster_id, "")
            if self._applications.get(process.number) is None:
                continue
            for name in NAMES:
                owns = owner_of(name, view) == process.host.endpoint
                if owns and (process, view.cluster_id) not in workers.get((process.service, name), ()):
                    problem = f"{process} does not work on {name}, which v{view.version} gives to it"
                    of_service[view.cluster_id] = problem
        return next((min(found.values()) for found in problems.values() if all(found.values())), None)

    def _on_event(self, endpoint: Endpoint, event: Event) -> None:
        process = self._world.processes_of(endpoint)[-1]
        if process.number not in self._applications:
            application = None
            if self._rng.random() < self._share:
                lag, drain = self._rng.random() * self._lag, self._rng.random() * self._drain
                application = Application(self._world, process, self._on_begin, lag, drain)
                self._world.after(0.0, application.start)
            self._applications[process.number] = application
        if (known := self._applications[process.number]) is not None:
            known.notify(event)

    def _on_begin(self, beginner: Application, view: Configuration, item: Item) -> None:
        self._one_owner.begins(beginner.process, view, item, self.workers().get(item, []))
