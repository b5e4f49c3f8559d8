"""The hosts of an inventory as a testbed: installs the software, deploys each run, and fetches the logs."""

import shutil
import sys
import tarfile
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from functools import cached_property
from pathlib import Path

from rapid._base.listing import count_of
from rapid._tools.bench.deployment import HostError
from rapid._tools.bench.hosts.bundle import PLACEHOLDER, Bundle, pack
from rapid._tools.bench.hosts.connections import Connections
from rapid._tools.bench.hosts.deployment import RemoteDeployment, RemoteHost
from rapid._tools.bench.hosts.inventory import read_inventory
from rapid._tools.bench.hosts.link import gather
from rapid._tools.bench.hosts.playbook import run_playbook
from rapid._tools.bench.hosts.remote.workspace import SHELL
from rapid._tools.bench.hosts.wheels import Platform
from rapid._tools.bench.origin import Origin
from rapid._tools.bench.peers import Peer, build
from rapid._tools.bench.progress import Progress
from rapid.errors import RapidError


class RemoteTestbed:
    """The remote hosts on which a benchmark runs. ``source`` is the directory that holds the package."""

    def __init__(
        self, inventory: Path, connections: Connections, origin: Origin, source: Path, scratch: Path
    ) -> None:
        self.origin = _describe_hosts(origin, connections)
        self.missing: dict[str, str] = {}
        self._inventory = inventory
        self._connections = connections
        self._source = source
        self._scratch = scratch
        self._peers: list[Peer] = []
        self._bundles: dict[Platform, Bundle] = {}
        self._has_logs = False

    @cached_property
    def fault_obstacle(self) -> str | None:
        self.prepare()
        hosts = self._connections.hosts
        causes = zip(hosts, gather(host.link.request("check_faults") for host in hosts), strict=True)
        return next((f"host {host.name}: {cause}" for host, cause in causes if cause), None)

    def set_up(self, peers: Sequence[Peer]) -> None:
        """Build the compared libraries on this machine, and install them and this package on all hosts."""
        self._connections.assign_addresses()
        with Progress(len(peers)) as progress:
            self.missing = build(peers, progress)
        self._peers = [peer for peer in peers if peer.name not in self.missing]
        self._install(self._connections.hosts)

    def prepare(self) -> None:
        """Reconnect and reinstall lost hosts before a run, because results on fewer hosts would differ."""
        try:
            if returned := self._connections.connect():
                self._connections.assign_addresses()
                self._install(returned)
            gather(host.link.request("workspace.check_space") for host in self._connections.hosts)
        except HostError as problem:
            raise HostError(f"{problem}\nthe finished runs are stored; continue with --resume") from problem

    def identify(self, package: str, since: float) -> str | None:
        """Return the digest of the package that was copied to the hosts, if this is its directory."""
        return self.origin.sources if package.endswith("/software/source/rapid") else None

    def deploy(self, label: str, count: int, *, faults: bool) -> RemoteDeployment:
        self._has_logs = True
        return RemoteDeployment(self._connections.hosts, label)

    def fetch_logs(self, into: Path) -> None:
        """Fetch the logs of all connected hosts. A failure is only a warning, as the results are stored."""
        if not self._has_logs:
            return
        _announce(f"fetching the logs into {into}")
        packing = {host: host.link.request("workspace.pack_logs") for host in self._connections.hosts}
        problems = [str(problem) for reply in packing.values() if (problem := reply.exception())]
        packed = [host for host, reply in packing.items() if reply.exception() is None]
        files = {host: self._scratch / f"logs-{number}.tar.gz" for number, host in enumerate(packed)}
        try:
            self._transfer("fetch", files)
        except HostError as problem:
            problems.append(str(problem))
        for host, file in files.items():
            try:
                if file.exists():
                    _unpack_logs(file, into, host.name)
            except (OSError, tarfile.TarError) as problem:
                problems.append(f"host {host.name}: {problem}")
        for line in problems:
            print(f"rapid bench: logs are missing: {line}", file=sys.stderr)

    def _install(self, hosts: Sequence[RemoteHost]) -> None:
        _announce(f"installing on {_count(hosts)}")
        bundles = {host: self._bundle_for(host) for host in hosts}
        # beside the archive and its content, compiled files may take as much room again
        gather(
            host.link.request("workspace.check_space", needed=bundle.file.stat().st_size + 2 * bundle.size)
            for host, bundle in bundles.items()
        )
        self._transfer("copy", {host: bundle.file for host, bundle in bundles.items()})
        modules = sorted({peer.module[0] for peer in self._peers if peer.module} | {"grpc"})
        gather(
            host.link.request(
                "workspace.install", launchers=bundle.launchers, placeholder=PLACEHOLDER, modules=modules
            )
            for host, bundle in bundles.items()
        )

    def _bundle_for(self, host: RemoteHost) -> Bundle:
        platform = Platform.of(host.facts)
        if platform not in self._bundles:
            scratch = Path(tempfile.mkdtemp(dir=self._scratch))
            try:
                bundle = self._bundles[platform] = pack(self._peers, self._source, platform, scratch)
            except RapidError as problem:
                raise host.link.error(str(problem)) from problem
            self.missing |= {peer: f"host {host.name}: {cause}" for peer, cause in bundle.missing.items()}
        return self._bundles[platform]

    def _transfer(self, playbook: str, files: Mapping[RemoteHost, Path]) -> None:
        """Run a playbook that copies one file to or from each of these hosts."""
        if not files:
            return
        logins = self._connections.logins
        own = "rapid_hosts[inventory_hostname]"
        variables = {
            "rapid_hosts": {
                host.name: {
                    "workspace": host.workspace,
                    "file": str(file),
                    "python": logins[host.name].python,
                    "ssh_args": logins[host.name].ssh_args,
                }
                for host, file in files.items()
            },
            # Ansible's temporary files lie in the workspace, so that the worker removes them too
            "ansible_remote_tmp": f"{{{{ {own}.workspace }}}}",
            "ansible_shell_executable": f"{{{{ {own}.workspace }}}}/{SHELL}",
            "ansible_python_interpreter": f"{{{{ {own}.python }}}}",
            "ansible_ssh_args": f"{{{{ {own}.ssh_args }}}}",
            "ansible_become": False,
        }
        outcome = run_playbook(playbook, self._inventory, variables)
        if failed := [host.name for host in files if host.name not in outcome.results]:
            general = " ".join(outcome.messages) or "no result"
            causes = (
                f"host {name}: {playbook} failed: {outcome.failures.get(name, general)}" for name in failed
            )
            raise HostError("\n".join(causes))


@contextmanager
def open_hosts(
    inventory: Path, peers: Sequence[Peer], origin: Origin, source: Path, logs: Path
) -> Iterator[RemoteTestbed]:
    """Set up the hosts. Afterwards, however the block ends, fetch their logs and remove everything."""
    logins = read_inventory(inventory)
    _announce(f"connecting to {_count(logins)}")
    with tempfile.TemporaryDirectory(prefix="rapid-") as scratch, closing(Connections(logins)) as connections:
        connections.connect()
        testbed = RemoteTestbed(inventory, connections, origin, source, Path(scratch))
        testbed.set_up(peers)
        try:
            yield testbed
        finally:
            testbed.fetch_logs(logs)


def _describe_hosts(origin: Origin, connections: Connections) -> Origin:
    """Return the description of a benchmark with the remote hosts' hardware in place of this machine's."""
    hosts, capacity = connections.hosts, connections.capacity

    def join(values: Iterator[str]) -> str:
        return " / ".join(sorted(set(values)))

    return replace(
        origin,
        cpu=f"{_count(hosts)}: {join(host.facts['cpu'] for host in hosts)}",
        cores=capacity.cores,
        memory=capacity.memory,
        kernel=join(host.facts["kernel"] for host in hosts),
        python=join(host.facts["python"] for host in hosts),
    )


def _unpack_logs(file: Path, into: Path, host: str) -> None:
    """Write each log to ``RUN/HOST-ADDRESS.log``, whatever other paths the archive has."""
    with tarfile.open(file) as archive:
        for entry in archive:
            path = Path(entry.name)
            if entry.isfile() and path.parent.name != ".." and (content := archive.extractfile(entry)):
                target = into / path.parent.name / f"{host.replace('/', '_')}-{path.name}"
                target.parent.mkdir(parents=True, exist_ok=True)
                with content, target.open("wb") as copy:
                    shutil.copyfileobj(content, copy)


def _count(hosts: Sequence[object]) -> str:
    return count_of(len(hosts), "host")


def _announce(step: str) -> None:
    print(step, file=sys.stderr, flush=True)
