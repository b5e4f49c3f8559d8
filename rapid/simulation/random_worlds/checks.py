"""Checks of the whole world: no healthy member is removed, all processes recover, applications are notified.

The invariants in ``invariants.py`` concern one process and one configuration at a time. These checks compare
the states of all processes. Some of them hold only once the faults are over.
"""

from collections.abc import Iterable

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint
from rapid.protocol.outputs import Event, Evicted, Installed, JoinFailed, OtherClusterFound
from rapid.simulation.engine.process import Process
from rapid.simulation.world import World
from rapid.views.translator import ChangeTranslator


class Stability:
    """Raises :class:`InvariantViolation` when a healthy member is removed.

    ``suspects`` are the addresses of the members that may be removed. A scenario that causes faults adds to
    them. A member that left or crashed may be removed as well.
    """

    def __init__(self, world: World, suspects: Iterable[Endpoint] = ()) -> None:
        self.suspects = dict.fromkeys(suspects)
        self._world = world
        world.subscribe(self._on_event)

    def _on_event(self, endpoint: Endpoint, event: Event) -> None:
        process = self._world.processes_of(endpoint)[-1]
        if isinstance(event, Evicted) and endpoint not in self.suspects:
            self._world.violated("stability", f"{process} is evicted although it is healthy")
        if isinstance(event, Installed) and len(process.views) > 1:
            before, after = process.views[-2].configuration, event.configuration
            if before.cluster_id == after.cluster_id:
                self._check_removals(process, before, after)

    def _check_removals(self, process: Process, before: Configuration, after: Configuration) -> None:
        for member in before.members:
            endpoint = member.endpoint
            if endpoint in after or endpoint in self.suspects:
                continue
            current = self._world.processes_of(endpoint)[-1]
            leaving = current.node.is_leaving
            if current.live and not leaving and current.node.node_id == member.node_id:
                version = after.version
                self._world.violated(
                    "stability",
                    f"{process} removes {current} in version {version} although it is healthy",
                )


class EndNotifications:
    """Raises :class:`InvariantViolation` when a member ends and its application is not notified."""

    def __init__(self, world: World) -> None:
        self._world = world
        world.subscribe(self._on_event)

    def _on_event(self, endpoint: Endpoint, event: Event) -> None:
        process = self._world.processes_of(endpoint)[-1]
        if not (isinstance(event, JoinFailed) and process.views):
            return
        translator = ChangeTranslator()
        translator.change(Installed(process.views[-1].configuration, None))
        if translator.change(event) is None:
            self._world.violated(
                "end",
                f"{process} was a member and ends ({event.reason}), but its application is not notified",
            )


def unsettled(world: World, *, one_cluster: bool = False) -> str | None:
    """Describe why the cluster has not recovered although all links are healthy; None when it has.

    In a recovered cluster, every live process is a member of a view whose members are exactly the live
    processes that have it. There are two exceptions:

    - The members of a view without a live majority of its voters have the same view, and their applications
      were notified that the quorum is lost.
    - Processes that can join no view with a live majority are in none, and their applications were notified
      that they are waiting.

    With ``one_cluster``, all processes have to be in the same view if any view has a live majority.
    """
    if world.starting:
        return f"{world.starting} processes have not started yet"
    live = world.live
    current = {(process.host.endpoint, process.node.node_id): process for process in live}
    healthy: dict[Configuration, None] = {}
    helpless: dict[Configuration, None] = {}
    outside: list[Process] = []
    for process in live:
        view = process.membership
        if view is None:
            outside.append(process)
            continue
        present = [current.get((member.endpoint, member.node_id)) for member in view.members]
        here = [peer for peer in present if peer is not None]
        majority = world.has_quorum(view)
        (healthy if majority else helpless)[view] = None
        if problem := _difference(process, view, here) or _notification_problem(
            process, view, lost=not majority
        ):
            return problem
        if majority and len(here) < view.size:
            return f"{process} has v{view.version} of {view.size}, of which only {len(here)} run"
    if problem := _problem_without_view(world, outside):
        return problem
    digests = {view.digest for view in healthy}
    if one_cluster and digests and (len(digests) > 1 or helpless or outside):
        return f"there are {len(digests)} clusters with a quorum and {len(helpless)} without one"
    return None


def _difference(process: Process, view: Configuration, here: list[Process]) -> str | None:
    """Describe a peer in ``here`` whose view or gossip differs from the process's, or return None."""
    for peer in here:
        theirs = peer.membership
        if theirs is None:
            return f"{peer} is in no view, but {process} has v{view.version} with it as a member"
        if theirs.digest != view.digest:
            held = f"v{view.version} of {view.size}, its member {peer} has v{theirs.version} of {theirs.size}"
            return f"{process} has {held}"
        if not (view.votes(process.host.endpoint) and view.votes(peer.host.endpoint)):
            continue  # members without a vote know only their own reports
        mine, epoch = process.node.epoch, peer.node.epoch
        if mine is not None and epoch is not None and mine.gossip.digest != epoch.gossip.digest:
            return f"{process} and {peer} have different gossip of v{view.version}"
    return None


def _notification_problem(process: Process, view: Configuration, *, lost: bool) -> str | None:
    """Describe how the application's last events contradict its process's state, or return None."""
    where = f"{process} is in v{view.version}"
    if process.evicted or process.configuration is None or process.configuration.digest != view.digest:
        return f"{where}, but its application was notified of another state"
    if process.quorum_lost and not lost:
        return f"{where} with a quorum, but its application was not notified that the quorum is restored"
    if lost and not process.quorum_lost:
        return f"{where} without a quorum, but its application was not notified that the quorum is lost"
    return None


def _last_notification(process: Process) -> Event | None:
    """Return the last event that the process's application received, or None.

    A restarted process without events yet gives the event that ended its predecessor.
    """
    if process.events or process.ordinal == 1:
        return process.events[-1][1] if process.events else None
    return process.host.processes[process.ordinal - 2].ended_by


def _problem_without_view(world: World, outside: list[Process]) -> str | None:
    """Describe a process that wrongly has no view, or whose application was not told so; else None."""
    for process in outside:
        known = process.configuration
        ways = {*process.seeds, *(known.endpoints if known is not None else ())} - {process.host.endpoint}
        views = [peer.membership for peer in world.live if peer.host.endpoint in ways]
        if any(view is not None and world.has_quorum(view) for view in views):
            return f"{process} is in no view although it knows members of one"
        last = _last_notification(process)
        if last is None or isinstance(last, Evicted | OtherClusterFound):
            return f"{process} is in no view and can join none, but its application is not notified"
    return None
