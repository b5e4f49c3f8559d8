"""The scenarios of the paper's evaluation and some more, for any size and seed.

Every function returns its world at the end of the scenario. It raises
:class:`~rapid.simulation.InvariantViolation` when the cluster does not react as it must.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import pairwise
from typing import Protocol

from rapid.overlay.member import Endpoint
from rapid.protocol.messages import GossipBatch, Message
from rapid.protocol.outputs import QuorumLost
from rapid.settings import Settings
from rapid.simulation.errors import ScenarioError
from rapid.simulation.links import Flap, Link
from rapid.simulation.random_worlds.random_faults import STEPS
from rapid.simulation.scenarios import BOOTSTRAP_TIMEOUT, sample_running
from rapid.simulation.world import ANY, World


class Sized(Protocol):
    """A scenario that can be called with only a size and a seed."""

    def __call__(self, n: int = ..., seed: int = ...) -> World: ...


def stable_cluster(n: int, seed: int, settings: Settings | None = None, *, rejoin: bool = True) -> World:
    """Form a cluster of ``n`` members and run it for 3 seconds."""
    world = World(seed, settings, rejoin=rejoin)
    world.add_members(n)
    world.start()
    world.expect_agreement(BOOTSTRAP_TIMEOUT)
    world.run(3.0)
    return world


def share(n: int, part: float) -> int:
    """Return the fraction ``part`` of ``n``, rounded, and at least 1."""
    return max(1, round(n * part))


def agree_without(world: World, bad: Sequence[Endpoint]) -> bool:
    """Return whether all other live members have the same view, without these members."""
    gone = set(bad)
    others = [process for process in world.live if process.host.endpoint not in gone]
    view = others[0].configuration
    if view is None or any(endpoint in view for endpoint in bad):
        return False
    return all(process.configuration is view for process in others)


def reporting_quorum_loss(world: World, members: Sequence[Endpoint]) -> list[Endpoint]:
    return [
        member
        for member in members
        if any(
            isinstance(event, QuorumLost)
            for process in world.processes_of(member)
            for _, event in process.events
        )
    ]


def version(world: World, member: Endpoint | None = None) -> int:
    view = world.view_of(member or world.hosts[0].endpoint)
    return 0 if view is None else view.version


def expect_no_change(world: World, seconds: float, version_before: int) -> None:
    """Run for some seconds. No member may have another version afterwards."""
    world.run(seconds)
    others = {
        process.configuration.version for process in world.live if process.configuration is not None
    } - {version_before}
    if others:
        world.violated("stability", f"version {version_before} was replaced by {sorted(others)}")


def expect_changes(world: World, before: int, at_most: int) -> None:
    found = version(world) - before
    if not 1 <= found <= at_most:
        world.violated("one cut", f"{found} view changes instead of 1 to {at_most}")


def bootstrap(n: int = 2000, seed: int = 1) -> World:
    """``n`` processes start at once and form one cluster, in views of at most 8 sizes (paper, figure 5)."""
    world = World(seed)
    world.add_members(n)
    world.start()
    world.expect_agreement(BOOTSTRAP_TIMEOUT)
    sizes = {seen.configuration.size for process in world.live for seen in process.views}
    if len(sizes) > 8:
        world.violated("one cut", f"{len(sizes)} distinct sizes were seen: {sorted(sizes)}")
    return world


def crash(n: int = 1000, seed: int = 1, *, failed: int = 10, silent: bool = True) -> World:
    """``failed`` members crash at once and are removed in a single view change (figure 8)."""
    world = stable_cluster(n, seed)
    before = version(world)
    world.crash(sample_running(world, failed), silent=silent)
    world.expect_agreement(30.0)
    expect_changes(world, before, 1)
    return world


def quarter_crash(n: int = 100, seed: int = 1) -> World:
    """A quarter of the members crash: about as many as the fast round tolerates."""
    world = stable_cluster(n, seed)
    world.crash(sample_running(world, (n - 1) // 4), silent=True)
    world.expect_agreement(60.0)
    return world


def half_crash(n: int = 20, seed: int = 1) -> World:
    """Half of the members crash. No view changes, and every survivor reports the loss of the quorum."""
    world = stable_cluster(n, seed)
    before = version(world)
    world.crash(sample_running(world, (n + 1) // 2), silent=True)
    expect_no_change(world, 60.0, before)
    survivors = [process.host.endpoint for process in world.live]
    if silent := set(survivors).difference(reporting_quorum_loss(world, survivors)):
        world.violated("quorum loss", f"{len(silent)} of {len(survivors)} survivors did not report it")
    return world


def minority(n: int = 200, seed: int = 1, *, part: float = 0.1) -> World:
    """Cut off a minority, and check that the majority removes it and that it reports the lost quorum.

    That takes at most the time of the failure detector, twice ``reinforcement_timeout``, an exchange with a
    random member, and ``quorum_timeout``. A member whose random sample of voters happens to lie in the
    minority needs a second ``quorum_timeout`` instead. Returns the world at the end, or raises
    :class:`~rapid.simulation.InvariantViolation`.
    """
    world = stable_cluster(n, seed, rejoin=False)
    few = sample_running(world, share(n, part))
    majority = [host.endpoint for host in world.hosts if host.endpoint not in few]
    settings = world.settings
    # a reliable subject is probed only in every other interval
    detection_time = (settings.detector_failures + 1) * settings.probe_interval + settings.probe_timeout
    # the rings may no longer connect a member, which then learns the reports from a random one
    proposal_time = detection_time + 2 * settings.reinforcement_timeout + settings.probe_interval
    world.partition([majority, few])
    world.run(proposal_time + settings.quorum_timeout + 1.0)
    if not agree_without(world, few):
        world.violated("liveness", f"the majority of {len(majority)} has not removed the minority")
    if wrong := reporting_quorum_loss(world, majority):
        world.violated("quorum loss", f"{wrong[0]} is in the majority and reports it")
    second_sample = max(0.0, detection_time + settings.quorum_timeout - proposal_time)
    world.run_until(lambda: len(reporting_quorum_loss(world, few)) == len(few), second_sample)
    if silent := set(few).difference(reporting_quorum_loss(world, few)):
        world.violated("quorum loss", f"{len(silent)} of {len(few)} cut off members did not report it")
    return world


def asymmetric_loss(n: int = 50, seed: int = 1, *, part: float = 0.7) -> World:
    """A member hears nothing from most subjects, but hears the other members.

    It reports no quorum loss.
    """
    world = stable_cluster(n, seed, rejoin=False)
    deaf = sample_running(world, 1)[0]
    view = world.view_of(deaf)
    assert view is not None
    subjects = sorted(set(view.subjects(deaf)))
    world.black_hole(subjects[: share(len(subjects), part)], deaf)
    world.run(60.0)
    if wrong := reporting_quorum_loss(world, [host.endpoint for host in world.hosts]):
        world.violated("quorum loss", f"{wrong[0]} reports it")
    return world


def ingress_loss(n: int = 1000, seed: int = 1, *, part: float = 0.01, loss: float = 0.8) -> World:
    """A few members lose most incoming messages. Only they are removed (figure 9)."""
    world = stable_cluster(n, seed, rejoin=False)
    return _remove_only(
        world, sample_running(world, share(n, part)), lambda bad: world.link(ANY, bad, Link(loss=loss))
    )


def egress_loss(n: int = 1000, seed: int = 1, *, part: float = 0.01, loss: float = 0.8) -> World:
    """A few members lose most outgoing messages. Only they are removed (figure 10)."""
    world = stable_cluster(n, seed, rejoin=False)
    return _remove_only(
        world, sample_running(world, share(n, part)), lambda bad: world.link(bad, ANY, Link(loss=loss))
    )


def flip_flop(n: int = 1000, seed: int = 1, *, part: float = 0.01, period: float = 20.0) -> World:
    """A few members receive nothing in every other period. Only they are removed (figure 9)."""
    world = stable_cluster(n, seed, rejoin=False)
    flap = Flap(period, period, world.now)
    return _remove_only(
        world,
        sample_running(world, share(n, part)),
        lambda bad: world.link(ANY, bad, Link(loss=1.0, flap=flap)),
    )


def rack_loss(n: int = 100, seed: int = 1, *, part: float = 0.2, loss: float = 0.8) -> World:
    """A fifth of the members, as in a rack with a bad switch, lose most incoming messages and are removed.

    Many healthy members are reported too, because L or more of their observers are faulty. Such a member may
    only be removed if at least half of its observers are faulty.
    """
    return ingress_loss(n, seed, part=part, loss=loss)


def light_loss(n: int = 12, seed: int = 1, *, hours: float, loss: float = 0.01) -> World:
    """All links lose a few messages. Nobody is removed."""
    world = stable_cluster(n, seed)
    before = version(world)
    world.link(ANY, ANY, Link(loss=loss))
    expect_no_change(world, hours * 3600, before)
    return world


def partly_cut_off(n: int = 100, seed: int = 1, *, observers: int = 5) -> World:
    """A member is cut off from between L and H of its observers. Reinforcement leads to its removal.

    Otherwise it would block all other view changes for ever. To check this, another member crashes at the
    same time.
    """
    world = stable_cluster(n, seed, rejoin=False)
    view = world.view_of(world.hosts[0].endpoint)
    assert view is not None
    subject, other = sample_running(world, 2)
    watchers = list(dict.fromkeys(view.observers(subject)))
    if not 1 <= observers <= len(watchers):
        raise ScenarioError("observers", f"{observers} of {len(watchers)}")
    world.black_hole(watchers[:observers], subject)
    gone = [subject]
    if other not in watchers:
        world.crash(other, silent=True)
        gone.append(other)
    if not world.run_until(lambda: agree_without(world, gone), 60.0):
        world.violated("liveness", f"{subject} stays, cut off from {observers} of its observers")
    return world


def pause(n: int = 30, seed: int = 1, *, seconds: float = 10.0, part: float = 0.1) -> World:
    """Some processes are paused. A short pause changes nothing, and a long one leads to their removal.

    A pause is short when it takes less than ``detector_failures`` - 1 probe intervals. The paused members
    must not cause the removal of others.
    """
    world = stable_cluster(n, seed)
    sleepers = sample_running(world, share(n, part))
    before = version(world)
    bystanders = [process for process in world.live if process.host.endpoint not in sleepers]
    world.pause(sleepers, seconds)
    world.run(seconds + 20.0)
    if any(not process.live for process in bystanders) or not _are_members(
        world, [process.host.endpoint for process in bystanders]
    ):
        world.violated("stability", "a member that was not paused was removed")
    if (
        seconds < world.settings.probe_interval * (world.settings.detector_failures - 1)
        and version(world) != before
    ):
        world.violated("stability", f"a pause of {seconds} s made {version(world) - before} view changes")
    return world


def join_storm(n: int = 50, seed: int = 1, *, joiners: int = 200, flapping: float = 0.1) -> World:
    """Many processes join at once, and some of them restart repeatedly. In the end all are members."""
    world = stable_cluster(n, seed)
    fresh = world.add_members(joiners)
    flappers = fresh[: share(joiners, flapping)]
    world.start(fresh, over=1.0)
    for delay in (1.5, 3.0, 4.5):
        world.after(delay, lambda: _restart_soon(world, flappers))
    world.run(6.0)
    world.expect_agreement(60.0)
    return world


def rolling_restart(n: int = 20, seed: int = 1, *, gap: float = 0.0) -> World:
    """One process after another is killed, and restarted at its address ``gap`` seconds later."""
    world = stable_cluster(n, seed)
    for host in list(world.hosts):
        world.restart(host.endpoint, after=gap)
        world.expect_agreement(gap + 60.0)
    return world


def hasty_restarts(n: int = 30, seed: int = 1, *, takes: float = 0.4) -> World:
    """All processes are restarted one by one, without waiting until the previous one has joined.

    A process ``takes`` this many seconds to start. In the end all are members, and there was never a second
    cluster. The processes have three seeds, because a single seed that restarts would bootstrap a new
    cluster.
    """
    world = World(seed)
    world.add_members(n, seeds=["m0:7400", "m1:7400", "m2:7400"])
    world.start()
    world.expect_agreement(BOOTSTRAP_TIMEOUT)
    world.run(3.0)
    for number, host in enumerate(world.hosts):
        world.after(number * takes, partial(world.restart, host.endpoint, after=takes))
    world.run(n * takes)
    world.expect_agreement(30.0)
    clusters = {
        seen.configuration.cluster_id
        for host in world.hosts
        for process in host.processes
        for seen in process.views
    }
    if len(clusters) != 1:
        world.violated("one cluster", f"there were {len(clusters)}")
    return world


def partition(
    sides: Sequence[int] = (3, 2), seed: int = 1, *, step: str = "vote", lasts: float = 12.0
) -> World:
    """The network is partitioned when a member first takes a ``step`` of the consensus, and heals later.

    A process joins to trigger the step ``vote``. For the steps of a classic round, ``prepare``, ``promise``
    and ``accept``, too many members crash for the fast round. At most one side can change its view, and
    evicted members rejoin by themselves. After the network has healed, all agree.
    """
    takes_step = _step(step)
    classic = step != "vote"
    world = stable_cluster(sum(sides) + (2 if classic else 0), seed)
    endpoints = [host.endpoint for host in world.hosts]
    groups = []
    for size in sides:
        groups.append(endpoints[:size])
        endpoints = endpoints[size:]
    reached: list[Endpoint] = []

    def watch(sender: Endpoint, message: Message) -> None:
        if not reached and isinstance(message, GossipBatch) and takes_step(message):
            reached.append(sender)
            world.after(0.0, lambda: world.partition(groups))

    world.watch(watch)
    if classic:
        world.crash(endpoints, silent=True)
    else:
        world.start(world.add_members(1))
    if not world.run_until(lambda: bool(reached), 30.0):
        world.violated("scenario", f"nobody took the step {step}")
    world.run(lasts)
    world.heal()
    world.expect_agreement(90.0)
    return world


def coordinator_crash(n: int = 7, seed: int = 1, *, after: str = "prepare") -> World:
    """A member crashes right after it sent ``prepare``, ``promise`` or ``accept`` in a classic round.

    The others finish the round or begin another one. They never contradict a decision that may have been
    made.
    """
    takes_step = _step(after)
    if n < 7:
        raise ScenarioError("n", f"{n} members; take at least 7, so that a quorum is left")
    world = stable_cluster(n, seed)
    coordinators: list[Endpoint] = []

    def watch(sender: Endpoint, message: Message) -> None:
        if not coordinators and isinstance(message, GossipBatch) and takes_step(message):
            coordinators.append(sender)
            world.after(0.0, lambda: world.crash(sender, silent=True))

    world.watch(watch)
    # one more than the fast round tolerates, so that there is a coordinator
    world.crash(sample_running(world, (n - 1) // 4 + 1), silent=True)
    world.expect_agreement(90.0)
    if not coordinators:
        world.violated("scenario", f"nobody sent {after}")
    return world


def _remove_only(world: World, bad: list[Endpoint], apply_fault: Callable[[list[Endpoint]], None]) -> World:
    """Apply a fault to the ``bad`` members, and require that they are removed and healthy ones stay."""
    apply_fault(bad)
    if not world.run_until(lambda: agree_without(world, bad), 120.0):
        world.violated("liveness", f"some of {len(bad)} faulty members stayed")
    world.run(30.0)
    faulty = set(bad)
    witness = next(process for process in world.live if process.host.endpoint not in faulty)
    views = [seen.configuration for seen in witness.views]
    for parent, view in pairwise(views):
        for member in parent.members:
            if member.endpoint not in view and member.endpoint not in faulty:
                blamed = sum(observer in faulty for observer in parent.observers(member.endpoint))
                if 2 * blamed < world.settings.k:
                    problem = f"{member.endpoint} was removed with a faulty observer on only {blamed} rings"
                    world.violated("stability", problem)
    return world


def _are_members(world: World, members: Sequence[Endpoint]) -> bool:
    """Return whether all these members are live and in the first member's view."""
    view = world.view_of(world.hosts[0].endpoint)
    return view is not None and all(
        member in view and world.processes_of(member)[-1].live for member in members
    )


def _restart_soon(world: World, members: Sequence[Endpoint]) -> None:
    for member in members:
        world.restart(member, after=world.rng.random() * 0.5)


def _step(step: str) -> Callable[[GossipBatch], bool]:
    if step not in STEPS:
        raise ScenarioError("step", f"{step!r} does not exist; take one of {', '.join(STEPS)}")
    return STEPS[step]
