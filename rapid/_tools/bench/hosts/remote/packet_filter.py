"""Drops packets of one process with nftables, and no packet of any other.

The process runs under a group id of its own, which identifies its sockets. A drop in the output hook would
return an error to the sender, so outgoing packets are diverted to this host itself and dropped on arrival.
"""

import random
import shutil
import subprocess

from rapid._base.system.unix import os

_GROUPS = range(0x7100_0000, 0x7200_0000)
"""Group ids that no account uses."""
_SENT = "meta l4proto . th sport . ip daddr . th dport"
_RECEIVED = "meta l4proto . th dport . ip saddr . th sport"
_PORTS = "meta l4proto { tcp, udp }"


class PacketFilter:
    """The rules for the process that listens at ``address`` and must run under the group id ``group``."""

    def __init__(self, table: str, address: str) -> None:
        self.group = random.choice(_GROUPS)
        self._table = table
        self._host, _, port = address.rpartition(":")
        # priorities below -300 precede connection tracking
        _apply(f"""
            table ip {table} {{
                set flows {{
                    type inet_proto . inet_service . ipv4_addr . inet_service; flags dynamic; size 65535;
                }}
                chain inbound {{
                }}
                chain outbound {{
                }}
                chain sent {{
                    type route hook output priority -310;
                    {_PORTS} meta skgid {self.group} add @flows {{ {_SENT} }}
                    {_PORTS} meta skgid != {self.group} {_SENT} @flows delete @flows {{ {_SENT} }}
                    {_PORTS} ip saddr {self._host} th sport {port} goto outbound
                    {_PORTS} {_SENT} @flows goto outbound
                }}
                chain received {{
                    type filter hook prerouting priority -310;
                    meta mark {self.group} drop
                    {_PORTS} ip daddr {self._host} th dport {port} goto inbound
                    {_PORTS} fib daddr type local {_RECEIVED} @flows goto inbound
                }}
            }}
        """)

    def drop(self, direction: str | None, percent: int = 100) -> None:
        """Drop this percentage of the ``inbound`` or ``outbound`` packets, and no others. None drops none."""
        lines = [f"flush chain ip {self._table} {chain}" for chain in ("inbound", "outbound")]
        if direction is not None:
            chance = "" if percent == 100 else f"numgen random mod 100 < {percent}"
            divert = f"meta mark set {self.group} ip daddr set {self._host}"
            action = {"inbound": "drop", "outbound": divert}[direction]
            lines.append(f"add rule ip {self._table} {direction} {chance} {action}")
        _apply("\n".join(lines))


def remove_table(table: str) -> None:
    """Delete this nftables table with its rules for dropping packets, if it exists."""
    _apply(f"add table ip {table}\ndelete table ip {table}")


def _apply(rules: str) -> None:
    """Apply the rules in one transaction. Raises OSError with the cause."""
    if os.geteuid() != 0:
        raise OSError("dropping packets needs root: set ansible_user to root, or ansible_become to true")
    nft = shutil.which("nft") or shutil.which("nft", path="/usr/sbin:/sbin")
    if nft is None:
        raise OSError("the command nft is missing: install the package nftables")
    done = subprocess.run([nft, "-f", "-"], input=rules + "\n", capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise OSError(f"nft failed: {done.stderr.strip().partition(chr(10))[0]}")
