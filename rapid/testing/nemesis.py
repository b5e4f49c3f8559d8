"""Chooses random faults, and injects them through the public methods of a virtual network."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from random import Random
from typing import Any

from rapid._base.arguments import require_number
from rapid.errors import SettingsError
from rapid.testing.faults import ActiveFault, Fault
from rapid.testing.located import Located
from rapid.testing.network import each_of
lazy from rapid.testing.connection_faults import ConnectionFaults

type OwnKind = Callable[[str, float], Awaitable[object]]
type Kinds = Iterable[str | OwnKind] | Mapping[Any, float]

KINDS = {
    "crash": 2,
    "power_off": 1,
    "restart": 2,
    "suspend": 2,
    "sleep": 0.5,
    "block": 1,
    "partition": 3,
    "cut": 2,
    "loss": 1.5,
    "slow": 1,
    "drift": 0.5,
    "jump": 0.5,
}
"""The default kinds of faults and their weights. Changing them would change the runs of users' seeds."""
CONNECTION_KINDS = {
    "firewall": 1,
    "reject": 1,
    "egress": 1,
    "sever": 1.5,
    "mtu": 1,
    "balance": 0.5,
    "proxy": 1,
}
ALL_KINDS = KINDS | CONNECTION_KINDS
_ENDING = frozenset({"crash", "power_off", "restart", "proxy"})
_DIRECTED = frozenset({"cut", "firewall", "reject", "egress", "mtu"})
_HIDING = _DIRECTED | {"partition", "loss", "slow", "sever", "balance"}
_DISABLING = _ENDING | _HIDING | {"suspend", "sleep"}
"""The kinds that can take a member's vote away."""
_MEASURED = frozenset({"loss", "slow", "drift", "jump", "mtu"})
RETRY, RETRIES = 0.25, 20
"""The delay in seconds, and the number of attempts, for redrawing a fault that would cost the quorum."""
LINGERS = 2
"""Probe intervals after its end for which a fault may still get its victim evicted."""


def read_kinds(kinds: Kinds | None) -> tuple[dict[str, float], dict[str, OwnKind]]:
    """Return the weight of each kind, and the user's own kinds by name."""
    kinds = ALL_KINDS if kinds == "all" else kinds
    given: Any = KINDS if kinds is None else [kinds] if isinstance(kinds, str) or callable(kinds) else kinds
    if not isinstance(given, Iterable):
        raise SettingsError("kinds", f"expected a list such as ['crash', 'partition'], not {kinds!r}")
    weights: dict[str, float] = {}
    own: dict[str, OwnKind] = {}
    for kind in given:
        name = getattr(kind, "__name__", "") if callable(kind) else kind
        if not callable(kind):
            _require_kind(name, ALL_KINDS)
        elif not name.isidentifier() or name in KINDS or own.setdefault(name, kind) != kind:
            raise SettingsError("kinds", f"{kind!r} needs a name of its own; define it with async def")
        usual = 1 if callable(kind) else ALL_KINDS[name]
        weights[name] = given[kind] if isinstance(given, Mapping) else usual
        require_number("kinds", weights[name])
    if not (all(0 <= weight < inf for weight in weights.values()) and any(weights.values())):
        raise SettingsError("kinds", f"expected at least one kind, and no negative weights, got {kinds!r}")
    return {name: weight for name, weight in weights.items() if weight}, own


def _require_kind(kind: object, known: Iterable[str]) -> None:
    if kind not in list(known):
        raise SettingsError("kinds", f"unknown kind {kind!r}: expected one of {', '.join(known)}")


@dataclass
class _Strike:
    fault: Fault
    victims: list[str]
    ended: float = inf


class Nemesis:
    """Schedules and injects the faults of one :meth:`VirtualNetwork.inject_faults` call.

    Hosts are identified by their names, such as ``m1``.
    """

    def __init__(
        self,
        network: ConnectionFaults,
        seconds: float,
        targets: list[str],
        own: dict[str, OwnKind],
        *,
        keeps_quorum: bool,
    ) -> None:
        self.has_risked_quorum = False
        """Whether an explicitly given fault has broken the rule of ``keep_quorum``."""
        self._network, self._seconds, self._targets, self._own = network, seconds, targets, own
        self._keeps_quorum = keeps_quorum
        self._began = network.now
        self._loop = asyncio.get_running_loop()
        self._strikes: list[_Strike] = []
        self._tasks: list[asyncio.Task[None]] = []
        self._voters: set[str] = set()
        """All hosts that were seen to vote. An evicted one will vote again."""
        self._is_over = False

    @property
    def struck(self) -> list[Fault]:
        return [strike.fault for strike in self._strikes]

    def plan(self, faults: Iterable[Fault]) -> None:
        """Validate the given faults, and schedule each at its time."""
        for fault in [self._resolve(fault) for fault in faults]:
            self._call_at(fault.at, partial(self._strike_given, fault))

    def plan_at_random(
        self, random: Random, weights: dict[str, float], intensity: float, longest: float
    ) -> None:
        """Schedule the times and kinds of faults. Victims are drawn later, by the state of the cluster."""
        if not _ENDING.isdisjoint(map(self._built_in, weights)):
            self._require_programs(self._targets)
        if self._keeps_quorum and not _DISABLING.isdisjoint(map(self._built_in, weights)):
            self._require_spare_member()
        # a duration is longest * u * u, with the mean longest / 3
        rate = 3 * intensity / longest
        at = random.uniform(0, min(1 / rate, self._seconds / 2))
        while at < self._seconds:
            (kind,) = random.choices(list(weights), list(weights.values()))
            own = Random(random.getrandbits(64))
            self._call_at(at := round(at, 3), partial(self._try, own, kind, at, longest, RETRIES))
            at += random.expovariate(rate)

    async def run(self) -> None:
        """Wait until the period is over and all faults have ended. Cancellation ends them immediately."""
        try:
            await asyncio.sleep(self._seconds)
            await asyncio.gather(*self._tasks)
        finally:
            self._is_over = True
            for task in self._tasks:
                task.cancel()

    def _call_at(self, at: float, action: Callable[[], None]) -> None:
        # Use call_aside, so that replaying the injected faults gives the same run as drawing them did.
        self._network._scheduler.call_aside(self._began + at, lambda: None if self._is_over else action())

    def _built_in(self, kind: str) -> str:
        """Return ``kind`` if built in, or "" if it is a custom kind, which may reuse a built-in name."""
        return "" if kind in self._own else kind

    # drawing

    def _try(self, random: Random, kind: str, at: float, longest: float, retries: int) -> None:
        seconds = round(min(max(0.01, longest * random.random() ** 2), self._seconds - at), 3)
        fault = self._draw(random, kind, at, seconds)
        if fault is not None and (not self._keeps_quorum or self._spares_quorum(fault)):
            self._strike(fault)
        elif retries and (at := round(at + RETRY, 3)) < self._seconds:
            self._call_at(at, partial(self._try, random, kind, at, longest, retries - 1))

    def _draw(self, random: Random, kind: str, at: float, seconds: float) -> Fault | None:
        down = self._find_victims(_ENDING)
        if not (running := [name for name in self._targets if name not in down]):
            return None
        random.shuffle(running)
        fault = Fault(kind, running[0], at=at, seconds=seconds)
        kind = self._built_in(kind)
        if kind in ("crash", "power_off", "partition") and len(running) > 1 and random.random() < 0.3:
            most = len(running) - (kind == "partition")
            group = sorted(running[: random.randint(1, most)])
            return replace(fault, hosts=group if len(group) > 1 else group[0])
        if kind in _DIRECTED:
            ways: list[tuple[str | None, str | None]] = [(running[0], None), (None, running[0])]
            ways += [(running[0], other) for other in running[1:2]]
            source, target = random.choice(ways)
            size = random.choice([500, 1400]) if kind == "mtu" else None
            return replace(fault, hosts=source, to=target, amount=size)
        if kind == "loss" and random.random() < 0.5:
            return replace(
                fault, hosts=None, amount=random.choice([0.01, 0.1 if self._keeps_quorum else 0.3])
            )
        timeout = self._network.settings.probe_timeout
        amounts: dict[str, list[float]] = {
            "loss": [0.1, 0.3, 0.8],
            "slow": [round(factor * timeout, 3) for factor in (0.2, 1, 3)],
            "drift": [0.91, 0.99, 1.01, 1.09],  # leases allow for a tenth
            "jump": [-3600, -7, -1, 1, 7, 3600],
        }
        return replace(fault, amount=random.choice(amounts[kind])) if kind in amounts else fault

    # the quorum

    def _find_victims(self, kinds: frozenset[str], lingering: float = 0.0) -> set[str]:
        since = self._network.now - lingering
        lasting = (
            one for one in self._strikes if self._built_in(one.fault.kind) in kinds and one.ended > since
        )
        return {name for strike in lasting for name in strike.victims}

    def _spares_quorum(self, fault: Fault) -> bool:
        """Return whether this fault would leave a healthy majority of voters, and cause no second cluster."""
        if self._built_in(fault.kind) not in _DISABLING or not (victims := set(_name_victims(fault))):
            return True
        network, lingering = self._network, LINGERS * self._network.settings.probe_interval
        statuses = {name: status for name in network._names().values() if (status := network.status(name))}
        # a seed that starts while it is cut off founds a cluster of its own
        if fault.kind in _ENDING and victims & self._find_victims(_HIDING, lingering):
            return False
        if fault.kind in _HIDING:
            starting = {name for name in victims if name not in statuses or statuses[name].view is None}
            if starting or victims & self._find_victims(_ENDING):
                return False
        ready = {name: status for name, status in statuses.items() if status.state.is_ready}
        healthy = set(ready) - victims - self._find_victims(_DISABLING, lingering)
        electorates = [
            {*map(network.name, status.view.voters), *map(network.name, status.seats)}
            for name, status in ready.items()
            if status.view is not None and name in healthy
        ]
        self._voters.update(*electorates)
        return bool(electorates) and all(
            2 * len(voters & healthy) > len(voters) for voters in (*electorates, self._voters)
        )

    def _require_spare_member(self) -> None:
        if not any(self._spares_quorum(Fault("crash", name, at=0, seconds=0)) for name in self._targets):
            raise SettingsError(
                "keep_quorum",
                "no member can fail without the loss of the quorum; "
                "wait until three voters are ready, or pass keep_quorum=False",
            )

    # striking

    def _resolve(self, fault: Fault) -> Fault:
        """Validate a user's fault, and return a copy that identifies its hosts by name."""
        if not isinstance(fault, Fault):
            raise SettingsError("faults", f"expected a list of rapid.testing.Fault, not of {fault!r}")
        _require_kind(fault.kind, [*ALL_KINDS, *self._own])
        kind = self._built_in(fault.kind)
        problems = {
            f"begins after the {self._seconds:g} s of the call": fault.at >= self._seconds,
            "needs an amount": kind in _MEASURED and fault.amount is None,
            "does not accept an amount": kind not in _MEASURED and fault.amount is not None,
            "does not accept the argument `to`": kind not in _DIRECTED and fault.to is not None,
            "needs a host": fault.hosts is None and kind not in {*_DIRECTED, "loss", "slow", "sever"},
        }
        for problem in filter(problems.get, problems):
            raise SettingsError("faults", f"{fault!r} {problem}")
        fault = replace(fault, hosts=self._name(fault.hosts), to=self._name(fault.to))
        self._require_programs(_name_victims(fault) if kind in _ENDING else [])
        return fault

    def _require_programs(self, names: list[str]) -> None:
        """Raise :class:`SettingsError` unless the network can restart the program of each named host."""
        for name in names:
            self._network._program(self._network._host(name))

    def _name(self, hosts: Located | Iterable[Located] | None) -> str | list[str] | None:
        if hosts is None:
            return None
        names = [self._network.name(one) for one in each_of(hosts)]
        return names[0] if len(names) == 1 else names

    def _strike_given(self, fault: Fault) -> None:
        self.has_risked_quorum |= self._keeps_quorum and not self._spares_quorum(fault)
        self._strike(fault)

    def _strike(self, fault: Fault) -> None:
        self._strikes.append(strike := _Strike(fault, _name_victims(fault)))
        # no loop runs here, and an eager task would begin on the one that ran last
        with self._network._test.entered():
            self._loop.call_soon(self._create_task, strike)

    def _create_task(self, strike: _Strike) -> None:
        if not self._is_over:
            self._tasks.append(task := self._loop.create_task(self._endure(strike)))
            task.add_done_callback(self._network._check_task)

    async def _endure(self, strike: _Strike) -> None:
        fault, network = strike.fault, self._network
        until = min(network.now + fault.seconds, self._began + self._seconds)
        begun: Sequence[ActiveFault] = ()
        try:
            if fault.kind in self._own:
                for name in strike.victims:
                    network.note(f"{fault.kind} {name}")
                    await self._own[fault.kind](network._address(network._host(name)), fault.seconds)
            else:
                first = len(network.faults)
                try:
                    begun = await self._begin(fault, strike.victims)
                except asyncio.CancelledError:  # a stop takes time, and has begun already
                    begun = network.faults[first : first + 1]
                    raise
                await asyncio.sleep(until - network.now)
        finally:
            strike.ended = network.now
            for active in begun:
                active.end()

    async def _begin(self, fault: Fault, victims: list[str]) -> Sequence[ActiveFault]:
        network, amount = self._network, fault.amount or 0.0
        match fault.kind:
            case "crash" | "power_off":
                return [await network.crash(*victims, silent=fault.kind == "power_off")]
            case "restart":
                return [await network.stop(*victims)]
            case "suspend" | "sleep":
                return [network.suspend(*victims, sleep=fault.kind == "sleep")]
            case "block":
                return [network.block(name, fault.seconds) for name in victims]
            case "partition":
                return [network.isolate(*victims)]
            case "cut":
                return [network.cut(fault.hosts, fault.to)]
            case "loss":
                return [network.link(fault.hosts, loss=amount, both=True)]
            case "slow":
                return [network.link(fault.hosts, latency=(amount / 4, amount))]
            case "drift":
                return [network.drift(name, amount) for name in victims]
            case "jump":
                return [network.jump(name, amount) for name in victims]
            case _:
                return await self._break_connections(fault, victims)

    async def _break_connections(self, fault: Fault, victims: list[str]) -> Sequence[ActiveFault]:
        network = self._network
        match fault.kind:
            case "firewall" | "reject":
                return [network.firewall(fault.hosts, fault.to, reject=fault.kind == "reject")]
            case "egress":
                return [network.firewall(fault.hosts, fault.to), network.sever(fault.hosts, fault.to)]
            case "sever":
                return [network.sever(fault.hosts, both=True)]
            case "mtu":
                return [network.limit_packets(fault.hosts, fault.to, size=int(fault.amount or 0))]
            case "balance":
                return [network.balance(name, self._targets) for name in victims if self._targets != [name]]
            case _:
                return [await network.crash(*victims), network.proxy(*victims)]


def _name_victims(fault: Fault) -> list[str]:
    """Return the hosts that a fault may get evicted. For a cut between two hosts, that is the receiver."""
    hosts = fault.hosts if fault.to is None else fault.to
    return [] if hosts is None else list(map(str, each_of(hosts)))
