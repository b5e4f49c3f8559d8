"""Stands in for the network plug-in: gives each pod a namespace and an address, and enforces policies."""

import subprocess
from collections.abc import Iterator, Mapping
from itertools import count
from pathlib import Path

from rapid._tools.bench.namespaces import Namespace

from .control_plane import NODE_ADDRESS, Resource


class PodNetwork:
    """Routes between pods in the namespace of the calling thread, which is the node.

    No address is used twice, and packets to the address of a deleted pod vanish without an error. Each
    new pod has the lowest address so far, which is the worst case: it may found a cluster.
    """

    def __init__(self) -> None:
        self.cut_off: set[str] = set()
        """Addresses of pods that cannot exchange packets with other pods. The node still reaches them."""
        self._numbers = count(150 * 150 - 1, -1)
        self._table = ""
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        setup = f"link set lo up\naddress add {NODE_ADDRESS}/32 dev lo\nroute add blackhole 10.244.0.0/16\n"
        _run(["ip", "-batch", "-"], setup)

    def attach(self, namespace: Namespace) -> str:
        """Connect a pod's namespace to the node until the namespace ends, and return its address."""
        number = next(self._numbers)
        address, link = f"10.244.{100 + number // 150}.{100 + number % 150}", f"pod{number}"
        _run(
            ["ip", "-batch", "-"],
            f"link add {link} type veth peer name eth0 netns {namespace.path}\n"
            f"link set {link} up\nroute add {address} dev {link} src {NODE_ADDRESS}\n",
        )
        _run(
            namespace.command("ip", "-batch", "-"),
            f"link set lo up\nlink set eth0 up\naddress add {address}/32 dev eth0\n"
            f"route add {NODE_ADDRESS} dev eth0\nroute add default via {NODE_ADDRESS}\n",
        )
        return address

    def enforce(self, policies: list[Resource], pods: Mapping[str, Resource]) -> None:
        """Filter the packets between these pods, which are given by address."""
        rules = [f"ip {end} {address} drop" for address in sorted(self.cut_off) for end in ("saddr", "daddr")]
        rules.append("ct state established,related accept")
        for address, pod in pods.items():
            applying = [policy["spec"] for policy in policies if _selects(policy["spec"]["podSelector"], pod)]
            for policy in applying:
                rules += [
                    f"ip saddr {source} ip daddr {address} tcp dport {port} accept"
                    for source, port in _allowed(policy, pod, pods)
                ]
            if applying:
                rules.append(f"ip daddr {address} drop")
        chain = "\n".join(["type filter hook forward priority 0; policy accept;", *rules])
        table = f"table ip pods {{\nchain forward {{\n{chain}\n}}\n}}\n"
        if table != self._table:
            _run(["nft", "-f", "-"], f"table ip pods {{\n}}\ndelete table ip pods\n{table}")
            self._table = table


def port_number(port: int | str, pod: Resource) -> int:
    """Return the number of a port that is given by number or by name."""
    (container,) = pod["spec"]["containers"]
    numbers = {declared["name"]: int(declared["containerPort"]) for declared in container["ports"]}
    return numbers[port] if isinstance(port, str) else port


def _allowed(policy: Resource, pod: Resource, pods: Mapping[str, Resource]) -> Iterator[tuple[str, str]]:
    assert policy["policyTypes"] == ["Ingress"], "the stand-in knows only ingress rules"
    for rule in policy["ingress"]:
        peers = rule.get("from", ())
        assert all(set(peer) == {"podSelector"} for peer in peers), "it knows only pod selectors"
        for address, source in pods.items():
            if not peers or any(_selects(peer["podSelector"], source) for peer in peers):
                for port in rule["ports"]:
                    first = port_number(port["port"], pod)
                    yield address, f"{first}-{port['endPort']}" if "endPort" in port else str(first)


def _selects(selector: Resource, pod: Resource) -> bool:
    assert set(selector) == {"matchLabels"}, "the stand-in knows only matchLabels"
    return bool(selector["matchLabels"].items() <= pod["metadata"]["labels"].items())


def _run(command: list[str], text: str) -> None:
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{' '.join(command)}: {done.stderr}"
