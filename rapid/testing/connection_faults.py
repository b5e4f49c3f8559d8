"""Faults of connections, as firewalls, tunnels, balancers and proxies cause them."""

from collections.abc import Callable, Iterable
from itertools import cycle

from rapid._base.arguments import require_bool, require_whole
from rapid.errors import SettingsError
from rapid.testing.engine.connections import Connection
from rapid.testing.engine.wires import Condition, VirtualHost
from rapid.testing.faults import ActiveFault
from rapid.testing.located import HasEndpoint, Located
from rapid.testing.virtual_faults import VirtualFaults, list_names
from rapid.testing.virtual_hosts import Hosts


class ConnectionFaults(VirtualFaults):
    """The part of :class:`VirtualNetwork` that breaks some connections of a link, and leaves the others."""

    def firewall(self, source: Hosts, target: Hosts, *, reject: bool = False) -> ActiveFault:
        """Block new connections in one direction. Open connections and the other direction keep working.

        Args:
            reject: Whether an attempt is refused at once. Otherwise it times out.
        """
        require_bool("reject", reject)
        covers, named, way = self._select_links(source, target, both=False)
        self.note(text := f"{'reject' if reject else 'drop'} new connections {way}")
        condition = Condition(covers, {"rejects_new": reject, "drops_new": not reject})
        return self._impose("firewall", named, condition, text)

    def sever(self, source: Hosts = None, target: Hosts = None, *, both: bool = False) -> ActiveFault:
        """Drop open connections silently, as when a NAT forgets them. New connections work.

        They are the connections that ``source`` has opened to ``target``.

        Returns:
            The fault, which has ended already: the connections stay dead.
        """
        covers, named, way = self._select_links(source, target, both=both)
        self.note(f"sever the connections {way}")
        for connection in self._wires.connections:
            if isinstance(connection, Connection) and covers(*connection.ends):
                connection.sever()
        with self._track("sever", named, lambda: None) as fault:
            return fault

    def limit_packets(
        self, source: Hosts = None, target: Hosts = None, *, size: int = 1400, both: bool = False
    ) -> ActiveFault:
        """Drop large packets, as an MTU black hole does. A connection stalls at its first large frame.

        Args:
            size: The size of the largest frame that is delivered, in bytes.
        """
        require_whole("size", size, 1)
        covers, named, way = self._select_links(source, target, both=both)
        self.note(text := f"lose packets above {size} bytes {way}")
        return self._impose("limit_packets", named, Condition(covers, {"largest_packet": size}), text)

    def balance(self, address: Located, members: Iterable[Located], *, in_turn: bool = False) -> ActiveFault:
        """Load-balance new connections to an address across several hosts, like a Kubernetes Service.

        Args:
            address: The balanced address, usually a new one from :meth:`address`.
            members: The backends, as members or addresses. One that is not listening refuses connections.
            in_turn: Whether to choose backends round-robin instead of at random.
        """
        require_bool("in_turn", in_turn)
        front, backends = self._host(address), self._require_hosts("members", members)
        if backends == [front]:
            raise SettingsError("members", "expected at least one host besides the balanced address")
        self.note(text := f"balance {front.machine.name} over {list_names(backends)}")
        choose = cycle(backends).__next__ if in_turn else lambda: self._wires.random.choice(backends)
        condition = Condition(lambda _, target: target is front, {"choose_backend": choose})
        return self._impose("balance", [front], condition, text)

    def proxy(self, *members: Located) -> ActiveFault:
        """Put a proxy in front of hosts, like a service mesh, so that they never refuse a connection.

        While the process behind it is dead, the proxy accepts each connection and closes it.
        """
        hosts = self._announce("put a proxy before", members)
        condition = Condition(lambda _, target: target in hosts, {"has_proxy": True})
        return self._impose("proxy", hosts, condition, f"proxy before {list_names(hosts)}")

    def _require_hosts(self, name: str, given: Hosts) -> list[VirtualHost]:
        """Return the given hosts. Reject an empty list, with which a test would pass without its fault."""
        if not (isinstance(given, Iterable | HasEndpoint) and (hosts := self._hosts(given))):
            raise SettingsError(name, f"expected at least one member or address, got {given!r}")
        return hosts

    def _select_links(
        self, source: Hosts, target: Hosts, *, both: bool
    ) -> tuple[Callable[[VirtualHost, VirtualHost], bool], list[VirtualHost], str]:
        """Return a predicate for the selected links, the hosts that were named, and a description.

        A ``source`` or ``target`` of None means all hosts, including those created later.
        """
        require_bool("both", both)
        sources = None if source is None else self._require_hosts("source", source)
        targets = None if target is None else self._require_hosts("target", target)

        def leads(one: VirtualHost, other: VirtualHost) -> bool:
            return (sources is None or one in sources) and (targets is None or other in targets)

        def covers(one: VirtualHost, other: VirtualHost) -> bool:
            return one is not other and (leads(one, other) or (both and leads(other, one)))

        first, second = ("all" if hosts is None else list_names(hosts) for hosts in (sources, targets))
        way = f"between {first} and {second}" if both else f"from {first} to {second}"
        return covers, [*(sources or ()), *(targets or ())], way
