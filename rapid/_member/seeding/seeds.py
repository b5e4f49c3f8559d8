"""Looks up the seeds: calls the provider and resolves host names, at every attempt to join.

A member resolves a seed's name at these intervals:

- Every 1 to 2 s: any member offers exclusive work. The ownership proof needs these look-ups, because a second
  cluster may start at a new address of that name. Only the first 20 members ask so often.
- About every second: one of the name's addresses is not a member, or the quorum is lost.
- 14 times in each ``wait``: it has a witness.
- About every 5 s: it has joined less than 20 s ago.
- Every 10 to 17.5 s: otherwise, with up to four members. Larger clusters share these look-ups at random, and
  together make fewer than one a second. An idle cluster thus notices that its name has moved to a new
  cluster, within the 20 s in which the new members still move by themselves.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from functools import lru_cache, partial
from ipaddress import ip_address
from math import inf
from typing import TYPE_CHECKING, Any, NamedTuple
lazy from random import Random

from rapid._base.concurrency.calling import attempt, attempt_apart
from rapid._base.log import log
from rapid._base.system.paths import get_directory
from rapid._base.values import named_in
from rapid._member.parsing import normalize_address
from rapid._member.process.clock import clock
from rapid._member.seeding.own_host import Listener, count_own_duplicates, is_local, is_own_name
from rapid._member.seeding.own_host import is_wildcard as is_wildcard
from rapid._member.transport import resolver
from rapid._member.transport.resolver import LookUp, explain_delay, explained, is_address
from rapid.consensus.quorum import classic_quorum
from rapid.errors import EndpointError, SettingsError
from rapid.overlay.member import Endpoint, as_endpoint
from rapid.protocol.reasons import Cause, Reason
from rapid.settings import Settings
lazy from rapid._member.seeding.directory import Registration
lazy from rapid.protocol.clearance.listing import DEFAULT_WAIT, SHORTEST_WAIT, wait_unit
lazy from rapid.protocol.recovery import search
lazy from rapid.protocol.recovery.rivals import SETTLING_TIME

if TYPE_CHECKING:
    from pathlib import Path


type SeedProvider = Callable[[], Awaitable[Iterable[str | Endpoint]]]
"""Returns the current seeds, as ``host:port`` or endpoints. It is called at every attempt to join, and
periodically afterwards. It runs on the library's event loop and thread: it must not block, and cannot use
objects of another event loop."""

PROVIDER = "the seed provider"
FAILED = "seed_lookups_failed"
LOOPBACK_ONLY = "other hosts cannot reach this member"
LOOKUP_ATTEMPTS = 5
"""The time that a seed look-up may take, as a multiple of ``join_attempt_timeout``."""
LOOKOUTS = 4
"""How many members of an idle cluster resolve a seed's name anew in each search for rivals, on average."""
start_directory = ContextVar("rapid start directory", default="")
"""The working directory in which the member that calls a provider has started."""


@named_in("rapid._member.runtime.seeds")
@dataclass(frozen=True)
class _StaticProvider:
    """A seed provider that returns a fixed list. It runs no code of the application, and so needs no task."""

    seeds: tuple[Endpoint, ...]
    is_changing: bool = False
    """Whether it is one name that stands for a changing set of hosts."""

    async def __call__(self) -> tuple[Endpoint, ...]:
        return self.seeds


@dataclass(frozen=True)
class WrappedProvider:
    """Passes each call on to ``provide``. Its subclasses tell a member how to treat the answers."""

    provide: SeedProvider

    async def __call__(self) -> Iterable[str | Endpoint]:
        return await self.provide()


class TimedProvider(WrappedProvider):
    """A provider that enforces its own timeout, which replaces :func:`lookup_timeout`."""


class CurrentProvider(WrappedProvider):
    """A seed provider whose answers are never cached, so that a witness lists new replicas without delay."""


@dataclass(frozen=True)
class SrvProvider(WrappedProvider):
    """Marks a seed provider that reads DNS SRV records, so that an answer after a timeout is still used.

    ``look_up`` resolves the host names that the provider returns.
    """

    look_up: LookUp | None = None


@named_in("rapid._member.runtime.witness")
@dataclass(frozen=True)
class Witnessing(WrappedProvider):
    """A provider that lists all replicas; see :func:`rapid.discovery.witness`."""

    wait: float | None = None

    @property
    def is_current(self) -> bool:
        return isinstance(self.provide, CurrentProvider)

    def choose_wait(self, settings: Settings) -> float:
        """Return the seconds for which a voter must be missing from the witness's list to count as gone.

        Raises :class:`SettingsError` if the configured wait is too short for that voter's lease to end.
        """
        unit = wait_unit(settings)
        if self.wait is None:
            return DEFAULT_WAIT * unit
        if self.wait < SHORTEST_WAIT * unit:
            raise SettingsError(
                "wait",
                f"{self.wait:g} s is too short for an unlisted member to end its lease; with these settings "
                f"give at least {SHORTEST_WAIT * unit:g} s",
            )
        return self.wait


class Reuse(NamedTuple):
    """Permission to reuse a seed name's addresses for ``seconds``, if all of them belong to members."""

    seconds: float
    is_member: Callable[[Endpoint], bool]


@named_in("rapid._member.runtime.seeds")
@dataclass(frozen=True)
class Directory:
    """A provider in which each member registers itself; see :func:`rapid.discovery.directory`."""

    path: Path
    only_sends: bool = False
    """Whether the member must never be a seed, even if the cluster gives it a vote."""

    def open(self, cluster_name: str | None) -> Registration:
        """Return the seed provider for a member of this cluster or, with None, a reader of all clusters."""
        return Registration(self.path, cluster_name, only_sends=self.only_sends)

    async def __call__(self) -> Iterable[str | Endpoint]:
        reader = self.open(None)
        try:
            return await reader()
        finally:
            reader.close()


def lookup_timeout(settings: Settings) -> float:
    """Return the timeout in seconds for a seed provider, and again for resolving its host names."""
    return LOOKUP_ATTEMPTS * settings.join_attempt_timeout


def choose_reuse_time(settings: Settings, size: int, random: Random) -> float:
    """Return the seconds for which an idle member may reuse a seed name's addresses in this look-up.

    If the name moves to a new cluster, one member must notice while that cluster is young enough to merge.
    The members that check are chosen at random, because fixed ones may have other seeds, and in a large
    cluster each searches too rarely.
    """
    is_lookout = random.random() * min(size, search.SCOUTS) < LOOKOUTS
    return SETTLING_TIME / 2 * settings.seed_probe_interval if is_lookout else inf


def as_seeds(values: Iterable[str | Endpoint]) -> tuple[Endpoint, ...]:
    """Parse seeds. Raises :class:`EndpointError` for an address that cannot be dialled."""
    if isinstance(values, str | Endpoint):
        raise EndpointError(
            f"invalid seeds {str(values)!r}: expected a list of addresses, even for a single seed"
        )
    if not isinstance(values, Iterable):
        raise EndpointError(
            f"invalid seeds {values!r}: expected a list of HOST:PORT, or an async function that returns one"
        )
    values = tuple(values)
    is_hashable = set(map(type, values)) <= {str, Endpoint}
    return _parse_seeds(values) if is_hashable else tuple(map(_parse_seed, values))


@named_in("rapid.discovery")
def static(seeds: Iterable[str | Endpoint]) -> SeedProvider:
    """Provide a fixed list of seeds. Passing the list as ``seeds=`` is equivalent.

    **Seeds that do not answer.** A joiner first asks slowly, so that it does not add to the load of busy
    seeds. It finds a running seed among 60 within 9 s, and among hundreds within 22 s. These times scale with
    ``join_attempt_timeout``. Once a seed has answered late or reported a mass join, a joiner with a short
    list waits up to 4 s for each seed.

    Unless ``bootstrap_expect`` is 1, a seed may omit its own address if the other seeds list it.

    **A load balancer as the seed.** Members open a new connection to the balancer for each request, so that
    they reach different replicas. In a small cluster, each opens about two a second.

    If a starting replica reaches itself, it tries ten more times, and founds a cluster if no member has
    answered. Clusters that are founded simultaneously normally merge before they start exclusive work.
    However, replicas meet by chance, so both could start work first. This is very unlikely if the balancer
    spreads connections evenly, but the ownership proof does not rule it out.

    Raises:
        EndpointError: A seed is not a valid address, has port 0, or is a wildcard address.
    """
    return _StaticProvider(as_seeds(seeds))


def count_majority(provider: SeedProvider | None) -> int:
    """Return a majority of a fixed list of seeds. Raise :class:`SettingsError` for a list that can change."""
    if provider is None:
        return 1
    if isinstance(provider, _StaticProvider) and not provider.is_changing:
        seeds = set(map(normalize_address, provider.seeds))
        return classic_quorum(len(seeds) - count_own_duplicates(seeds))
    raise SettingsError(
        "bootstrap_expect",
        "missing; seeds that are looked up may be incomplete, so processes could found separate clusters;"
        " give a majority of the voters, as in bootstrap_expect=2 (--bootstrap-expect 2) for three, or use"
        " discovery.witness() (--witness)",
    )


class _Failure(NamedTuple):
    reason: Reason
    kind: type | None
    """The type of a provider's exception."""


class Discovery:
    """Asks a provider for the seeds and resolves their names: every address is a seed.

    A provider that raises, returns something else or takes longer than ``timeout`` seconds is counted in
    ``stats`` and logged once; the last good answer stays in use. ``as_written``: names are not resolved but
    left to the transport. Set ``listener`` once the member's port is bound.
    """

    def __init__(
        self, provider: SeedProvider, timeout: float, stats: Counter[str], *, as_written: bool = False
    ) -> None:
        self.listener: Listener | None = None
        self.loopback_problem: str | None = None
        """Why the seeds on other hosts cannot reach this member, if it listens only on loopback."""
        self.look_up = provider.look_up if isinstance(provider, SrvProvider) else None
        """The replacement for the system's resolver, if the provider has one."""
        self._provider, self._directory = provider, get_directory()
        self._timeout = timeout
        self._stats = stats
        self._as_written = as_written
        self._seeds: Sequence[Endpoint] = ()
        self._addresses: dict[Endpoint, list[Endpoint]] = {}
        self._resolving: dict[Endpoint, asyncio.Task[list[Endpoint]]] = {}
        self._resolved_at: dict[Endpoint, float] = {}
        self._late: dict[Endpoint, asyncio.Task[list[Endpoint]]] = {}
        """The name look-ups that have timed out, kept so that the next attempt can use their result."""
        self._uses_late_records = isinstance(provider, SrvProvider)
        self._querying: asyncio.Future[Iterable[str | Endpoint]] | None = None
        """The running or timed-out query for SRV records, kept until its result is used."""
        self._errors: dict[str, _Failure] = {}
        self._dialling: dict[str, float] = {}
        """When the transport began to resolve each seed's name, if names are left to the transport."""
        self._dial_errors: dict[str, _Failure] = {}
        """The last error that was logged for each name that the transport resolves."""

    async def addresses(self, me: Endpoint, reuse: Reuse | None = None) -> list[Endpoint]:
        """Return the addresses of the seeds, in an order that is the same on all members.

        This member's own endpoint is not resolved. When all addresses of a name are local, it comes first.
        """
        # two spellings of an address are one seed, and this member recognises its own in any of them
        spellings = {normalize_address(me): me}
        self._seeds = [spellings.setdefault(normalize_address(seed), seed) for seed in await self._ask()]
        names = [seed for seed in self._seeds if not is_address(seed.host)]  # each takes a task
        resolved = await asyncio.gather(*(self._resolve(name, me, reuse) for name in names))
        found = dict(zip(names, resolved, strict=True))
        self._addresses = {seed: held for seed, held in self._addresses.items() if seed in self._seeds}
        self._resolved_at = {seed: at for seed, at in self._resolved_at.items() if seed in self._addresses}
        self._late = {seed: late for seed, late in self._late.items() if seed in self._seeds}
        current = {PROVIDER, *map(str, self._seeds)}
        self._errors = {what: why for what, why in self._errors.items() if what in current}
        self._dial_errors = {what: why for what, why in self._dial_errors.items() if what in current}
        addresses = list(
            dict.fromkeys(address for seed in self._seeds for address in found.get(seed, [seed]))
        )
        if self.listener is not None and self.listener.is_loopback and self.loopback_problem is None:
            self._check_loopback(self.listener, me)
        return addresses

    async def look_up_peer(self, host: str, port: int) -> list[tuple[Any, ...]]:
        """Resolve a host name for the transport. Log a failure for a seed that is resolved only here."""
        look_up = self.look_up or resolver.getaddrinfo
        seed = next((str(seed) for seed in self._seeds if seed.host == host), None)
        if seed is None or not self._leaves_to_transport(host):
            return await look_up(host, port)
        report = partial(self._report, seed, errors=self._dial_errors)
        timer = asyncio.get_running_loop().call_later(self._timeout, report, explain_delay(self._timeout))
        began = self._dialling[seed] = clock()
        try:
            found = await look_up(host, port)
        except (OSError, UnicodeError) as error:
            if clock() < began + self._timeout:  # otherwise the two reasons would be logged in turn
                report(explained(error))
            raise
        finally:
            timer.cancel()
            del self._dialling[seed]
        if clock() < began + self._timeout:
            self._dial_errors.pop(seed, None)
        return found

    def seed_errors(self) -> dict[str, Reason]:
        """Return the reason for each look-up that currently fails, and why no seed reaches this member."""
        patience = self._timeout / LOOKUP_ATTEMPTS  # after one attempt, the node regards the seed as silent
        slow = {
            seed: explain_delay(patience) for seed, at in self._dialling.items() if clock() > at + patience
        }
        failed = {what: failure.reason for what, failure in self._errors.items()}
        return (
            slow | failed | ({"this member": Reason(self.loopback_problem)} if self.loopback_problem else {})
        )

    def close(self) -> None:
        """Cancel all look-ups. A thread that resolves a name ends by itself."""
        for running in filter(None, (self._querying, *self._resolving.values())):
            running.cancel()

    async def _ask(self) -> Sequence[Endpoint]:
        timeout = None if isinstance(self._provider, TimedProvider) else self._timeout
        limit, is_late = asyncio.timeout(timeout), self._querying is not None

        async def ask() -> Sequence[Endpoint]:
            start_directory.set(self._directory)
            async with limit:
                return as_seeds(await (self._query() if self._uses_late_records else self._provider()))

        seeds, error = await (attempt if isinstance(self._provider, _StaticProvider) else attempt_apart)(ask)
        if error is not None:
            if limit.expired():
                late = Reason(f"no answer within {self._timeout:g} s", Cause.LOOKUP)
                self._report(PROVIDER, late, asyncio.Timeout)
            else:
                self._report(PROVIDER, Reason(f"{type(error).__name__}: {error}", Cause.LOOKUP), type(error))
            return self._seeds
        if not seeds:
            self._report(PROVIDER, Reason("it returned no seeds", Cause.LOOKUP))
        elif not is_late:  # otherwise each slow query would be logged anew
            self._errors.pop(PROVIDER, None)
        return tuple(seeds)

    async def _query(self) -> Iterable[str | Endpoint]:
        """Ask the seed provider for the seeds.

        If an earlier call has timed out, wait for its result instead, and call again only if it fails.
        """
        while True:
            late = self._querying
            querying = self._querying = late or asyncio.ensure_future(self._provider())
            querying.add_done_callback(lambda done: done.cancelled() or done.exception())  # nobody may wait
            await asyncio.wait([querying])  # a timeout does not cancel the task
            self._querying = None
            if late is None or querying.exception() is None:
                return querying.result()

    async def _resolve(self, seed: Endpoint, me: Endpoint, reuse: Reuse | None) -> list[Endpoint]:
        if seed == me or self._leaves_to_transport(seed.host):
            return [seed]
        is_recent = (
            reuse and seed not in self._late and clock() < self._resolved_at.get(seed, -inf) + reuse.seconds
        )
        if not (reuse and is_recent and all(map(reuse.is_member, self._recall(seed, me)))):
            await self._look_up_name(seed, me)
        return self._recall(seed, me)

    def _leaves_to_transport(self, name: str) -> bool:
        listener = self.listener
        return self._as_written and not (listener and (listener.is_loopback or is_own_name(name)))

    def _recall(self, seed: Endpoint, me: Endpoint) -> list[Endpoint]:
        """Return the addresses of a seed's name from its last successful look-up."""
        # an unresolved seed is kept, because the bootstrap election counts all seeds
        addresses = self._addresses.get(seed) or [seed]
        if self.listener is not None:
            addresses = self.listener.recognise(seed, addresses, me)
        return [seed] if self._as_written and addresses != [me] else addresses

    async def _look_up_name(self, seed: Endpoint, me: Endpoint) -> None:
        late = self._late.pop(seed, None)
        if late is not None and late.done() and late.exception() is not None:
            late = None
        resolving = late or self._resolving.get(seed)
        if resolving is None:
            # a thread that hangs cannot be ended: one for each name is enough
            resolving = asyncio.get_running_loop().create_task(resolve(seed, self.look_up))
            resolving.add_done_callback(lambda done: self._finish_lookup(seed, done))
            self._resolving[seed] = resolving
        try:
            async with asyncio.timeout(self._timeout):
                await asyncio.wait([resolving])  # a timeout does not cancel the task
                addresses = resolving.result()
        except TimeoutError:
            self._late[seed] = resolving
            self._report(str(seed), explain_delay(self._timeout))
        except (OSError, UnicodeError) as error:  # the latter for a label that is empty or too long
            self._report(str(seed), explained(error))
        else:
            if late is None:  # otherwise each slow look-up would be logged anew
                self._errors.pop(str(seed), None)
            if me in addresses and all(is_local(address.host) for address in addresses):
                addresses.remove(me)
                addresses.insert(0, me)
            self._addresses[seed], self._resolved_at[seed] = addresses, clock()

    def _check_loopback(self, listener: Listener, me: Endpoint) -> None:
        seeds = (address for seed in self._seeds for address in self._addresses.get(seed, [seed]))
        self.loopback_problem = listener.explain_loopback(seed for seed in seeds if seed != me)
        if self.loopback_problem is None:
            return
        if me.host == listener.bound.host:
            log.report(logging.WARNING, LOOPBACK_ONLY, local=str(me), reason=self.loopback_problem)
        else:  # a proxy at the advertised address may forward to it
            log.warning(LOOPBACK_ONLY, local=str(me), reason=self.loopback_problem)

    def _finish_lookup(self, seed: Endpoint, done: asyncio.Task[list[Endpoint]]) -> None:
        del self._resolving[seed]
        if not done.cancelled():
            done.exception()  # retrieved, because nobody may be waiting for it

    def _report(
        self, what: str, why: Reason, kind: type | None = None, errors: dict[str, _Failure] | None = None
    ) -> None:
        self._stats[FAILED] += 1
        errors = self._errors if errors is None else errors
        before, errors[what] = errors.get(what), _Failure(why, kind)
        # only the kind of error is compared: its details, such as a duration, may vary
        if before is None or (before.kind, before.reason.causes) != (kind, why.causes):
            log.warning("seeds cannot be looked up", seed=what, reason=why)


async def resolve(seed: Endpoint, look_up: LookUp | None = None) -> list[Endpoint]:
    """Return the addresses of a name. Raises OSError, or UnicodeError when the name is not valid."""
    answers = await (look_up or resolver.getaddrinfo)(seed.host, seed.port)
    hosts = {str(address[0]) for *_, address in answers}
    return [Endpoint(host, seed.port) for host in sorted(hosts, key=_by_address)]


@lru_cache(4)  # a witness returns the same long list every second
def _parse_seeds(values: tuple[str | Endpoint, ...]) -> tuple[Endpoint, ...]:
    return tuple(map(_parse_seed, values))


def _parse_seed(value: str | Endpoint) -> Endpoint:
    endpoint = as_endpoint(value)
    if not endpoint.port or is_wildcard(endpoint.host):
        raise EndpointError(
            f"invalid seed {endpoint}: no process can be reached there; give a host and a port"
        )
    return endpoint


def _by_address(host: str) -> tuple[int, int]:
    address = ip_address(host)
    return address.version, int(address)
