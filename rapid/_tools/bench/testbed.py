"""The machines that a benchmark runs on: this one, or the hosts of an inventory."""

import json
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, nullcontext
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Protocol

from rapid._base.system import name_system
from rapid._tools.agent.fleet import Fleet
from rapid._tools.bench.checkout import ROOT, digest_sources
from rapid._tools.bench.commit import Export
from rapid._tools.bench.deployment import Deployment, LocalDeployment
from rapid._tools.bench.environment import find_tuning
from rapid._tools.bench.namespaces import SHARED, leave_network
from rapid._tools.bench.network import Network, obstacle
from rapid._tools.bench.origin import AFTER, BEFORE, Origin, origin
from rapid._tools.bench.peers import Peer, build
from rapid._tools.bench.progress import Progress
from rapid.errors import RapidError
lazy from rapid._tools.bench.hosts.playbook import require_ansible
lazy from rapid._tools.bench.hosts.testbed import open_hosts


class Testbed(Protocol):
    """The machines on which benchmarks run, with this package and the compared libraries installed."""

    origin: Origin

    @property
    def missing(self) -> Mapping[str, str]:
        """The reason why each compared library that is unavailable here cannot run, by its name."""

    @property
    def fault_obstacle(self) -> str | None:
        """The reason why packets cannot be dropped here, or None if they can."""

    def prepare(self) -> None:
        """Get ready for the next run. Raises RapidError if no further run is possible."""

    def identify(self, package: str, since: float) -> str | None:
        """Return the digest of the package that members imported from this directory after a unix time."""

    def deploy(self, label: str, count: int, *, faults: bool) -> AbstractAsyncContextManager[Deployment]:
        """Return a context with a deployment for ``count`` processes, which ends them all on exit.

        ``label`` names the run's logs. ``faults`` tells whether the run will drop packets. Raises
        HostError if a host fails.
        """


class LocalTestbed:
    """This machine. ``source`` is a directory with another version of the package, for the members.

    ``logs`` gets a directory for each run, with the standard error of its processes.
    """

    def __init__(
        self, origin: Origin, missing: Mapping[str, str], source: Path | None = None, logs: Path | None = None
    ) -> None:
        self.origin = origin
        self.missing = missing
        self._source = source
        self._logs = logs

    @cached_property
    def fault_obstacle(self) -> str | None:
        return obstacle()

    def prepare(self) -> None:
        pass

    def identify(self, package: str, since: float) -> str:
        return digest_sources(Path(package), since)

    def pair_with(self, export: Export) -> LocalTestbed:
        """Return a testbed for an exported commit, to compare with this one, and mark both as compared."""
        before = replace(_describe_export(self.origin, export), side=BEFORE, other_code=self.origin.code)
        self.origin = replace(self.origin, side=AFTER, other_code=export.commit)
        return LocalTestbed(before, self.missing, export.source, self._logs)

    @asynccontextmanager
    async def deploy(self, label: str, count: int, *, faults: bool) -> AsyncIterator[Deployment]:
        with tempfile.TemporaryDirectory() as data, Network(count) if faults else nullcontext() as network:
            async with Fleet() as fleet:
                yield LocalDeployment(
                    fleet, Path(data), network, self._source, self._logs and self._logs / label
                )


@contextmanager
def open_testbed(
    peers: Sequence[Peer],
    inventory: Path | None = None,
    export: Export | None = None,
    logs: Path = Path("logs"),
    *,
    keep_logs: bool = False,
    limit: float | None = None,
) -> Iterator[Testbed]:
    """Build the peers, and set up the inventory's hosts, whose logs are fetched into ``logs`` at the end.

    Without an inventory, this process moves to a network of its own for good. With ``export``, the members
    of this package run that version. With ``keep_logs``, this machine writes to ``logs`` too.
    """
    if inventory is not None:
        if sys.platform != "linux":
            raise RapidError(f"--inventory needs Linux, not {name_system()}; run it on one of the hosts")
        require_ansible()
        source = export.source if export else ROOT
        with open_hosts(inventory, peers, _origin(SHARED, export, limit), source, logs) as hosts:
            yield hosts
        return
    with Progress(len(peers)) as progress:
        missing = build(peers, progress)
    # only builds need the internet; no thread may run yet, not even that of a progress bar
    network = leave_network()
    if sys.platform != "linux":
        print(f"rapid bench: bytes, packets and PSS are not measured on {name_system()}", file=sys.stderr)
    elif network == SHARED:
        print(
            "rapid bench: bytes and packets include those of other programs on lo, since this user may"
            " not create a network namespace; root may",
            file=sys.stderr,
        )
    here = replace(_origin(network, export, limit), environment=json.dumps(find_tuning(keep_logs=keep_logs)))
    yield LocalTestbed(here, missing, export.source if export else None, logs if keep_logs else None)


def _origin(network: str, export: Export | None, limit: float | None) -> Origin:
    own = replace(origin(network), step_limit=limit)
    return own if export is None else _describe_export(own, export)


def _describe_export(own: Origin, export: Export) -> Origin:
    sources = digest_sources(export.source / "rapid")
    return replace(own, code=export.commit, dirty=False, settings=export.settings, sources=sources)
