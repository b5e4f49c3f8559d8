"""The addresses of a world and the processes that ran there."""

from collections import Counter

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint, NodeId
from rapid.simulation.arguments import Address, Addresses, parse_endpoint
from rapid.simulation.engine.process import Host, Process
from rapid.simulation.errors import ScenarioError


class Population:
    """All hosts of a world, and all processes that ever ran on them, with their node ids."""

    def __init__(self) -> None:
        self.hosts: list[Host] = []
        self.by_endpoint: dict[Endpoint, Host] = {}
        self.processes: list[Process] = []
        """All processes ever started. The index of each is its ``number``."""
        self._services: dict[tuple[Endpoint, NodeId], int] = {}
        """The service number of each process, by its address and each of its node ids."""
        self._service_numbers: set[int] = set()
        self._disagreeing: tuple[Process, Process] | None = None
        """The last pair of processes found to have different views. Checking it first avoids a full scan."""

    def add(self, host: Host) -> None:
        self.hosts.append(host)
        self.by_endpoint[host.endpoint] = host

    def assign(self, host: Host, service: int) -> None:
        """Assign a host to a service. It applies to the processes that start later."""
        host.service = service
        self._service_numbers.add(service)

    @property
    def live(self) -> list[Process]:
        """The running processes that are in a cluster or trying to join one."""
        return [host.process for host in self.hosts if host.process is not None and not host.process.done]

    # -- node ids

    def record(self, process: Process, node_id: NodeId) -> None:
        """Record a node id that a process holds or is joining with."""
        self._services[process.host.endpoint, node_id] = process.service

    def existed(self, endpoint: Endpoint, node_id: NodeId) -> bool:
        """Return whether a process with this node id ever ran at this address."""
        return (endpoint, node_id) in self._services

    def service_conflict(self, process: Process, configuration: Configuration) -> str | None:
        """Describe a member of the view that belongs to another service than the process, or return None."""
        if len(self._service_numbers) < 2:
            return None
        for member in configuration.members:
            service = self._services.get((member.endpoint, member.node_id), process.service)
            if service != process.service:
                return (
                    f"{process} of service {process.service} is in a view with {member.endpoint} of {service}"
                )
        return None

    # -- agreement

    def agreed(self) -> bool:
        """Return whether all live processes have the same view, and its members are exactly these
        processes."""
        if self._disagreeing is not None and _disagree(*self._disagreeing):
            return False
        live = self.live
        if not live:
            return True
        for process in reversed(live):  # the last to start are mostly the last to have a view
            if _disagree(live[0], process):
                self._disagreeing = live[0], process
                return False
        view = live[0].configuration
        if view is None or view.size != len(live):
            return False
        for process in live:
            member = view.member(process.host.endpoint)
            if member is None or member.node_id != process.node.node_id:
                return False
        return True

    def has_quorum(self, configuration: Configuration) -> bool:
        """Return whether a majority of the voters is live. True for a configuration without members."""
        current = {(process.host.endpoint, process.node.node_id) for process in self.live}
        voters = [member for member in (*configuration.members, *configuration.seats) if member.votes]
        present = sum((member.endpoint, member.node_id) in current for member in voters)
        return 2 * present > len(voters) or not voters

    def summary(self) -> str:
        """Describe in one line how many live processes have which view."""
        live = self.live
        held = Counter(
            "no view" if view is None else f"v{view.version} of {view.size} ({view.digest[:3].hex()})"
            for view in (process.configuration for process in live)
        )
        return f"{len(live)} live; " + ", ".join(
            f"{count} have {name}" for name, count in held.most_common(8)
        )

    # -- looking up hosts

    def host(self, field: str, address: Address) -> Host:
        """Return the host at an address. Raises :class:`ScenarioError` for ``field`` when there is none."""
        host = self.by_endpoint.get(parse_endpoint(field, address))
        if host is None:
            raise ScenarioError(field, f"{address} was never added")
        return host

    def select(self, field: str, addresses: Addresses) -> list[Host]:
        """Return the hosts at one or several addresses, or all hosts for None."""
        if addresses is None:
            return list(self.hosts)
        if isinstance(addresses, str | Endpoint):
            return [self.host(field, addresses)]
        return [self.host(field, address) for address in addresses]

    def running(self, field: str, addresses: Addresses) -> list[Process]:
        """Return the processes that run at these addresses. Each address must have one."""
        processes = []
        for host in self.select(field, addresses):
            if host.process is None:
                raise ScenarioError(field, f"{host} is not running")
            processes.append(host.process)
        return processes


def _disagree(one: Process, other: Process) -> bool:
    """Return whether both processes are live, and have different views."""
    view, other_view = one.configuration, other.configuration
    if view is other_view or not (one.live and other.live):
        return False
    return view is None or other_view is None or view.digest != other_view.digest
