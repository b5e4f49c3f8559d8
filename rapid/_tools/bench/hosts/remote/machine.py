"""Describes a host: its hardware, its Python and its network."""

import os
import platform
import shutil
import socket
import struct
import sys
from contextlib import suppress
from pathlib import Path
from typing import TypedDict

from rapid._tools.bench.meter import Traffic, processor_name, read_traffic

_SIOCGIFADDR = 0x8915


class Facts(TypedDict):
    """A host's properties.

    Hosts with the same ``boot`` share a machine, and those with the same ``network`` its interfaces too.
    ``glibc`` is a version, or empty for another C library. ``reached_at`` is the address of the SSH session.
    """

    cpu: str
    cores: int
    memory: int
    kernel: str
    python: str
    minor: int
    architecture: str
    glibc: str
    has_java: bool
    boot: str
    network: str
    reached_at: str


def describe() -> Facts:
    """Return the properties of this machine."""
    if sys.platform != "linux":
        raise OSError("a host needs Linux")
    boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    library, version = platform.libc_ver()
    session = os.environ.get("SSH_CONNECTION", "").split()
    return Facts(
        cpu=processor_name(),
        cores=len(os.sched_getaffinity(0)),
        memory=os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES"),
        kernel=platform.release(),
        python=f"{platform.python_implementation()} {platform.python_version()}",
        minor=sys.version_info.minor,
        architecture=platform.machine(),
        glibc=version if library == "glibc" else "",
        has_java=shutil.which("java") is not None,
        boot=boot,
        network=f"{boot} {os.readlink('/proc/self/ns/net')}",
        reached_at=session[2] if len(session) == 4 else "",
    )


def source_address(destination: str) -> str:
    """Return the address from which this host would send to another. No packet is sent."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect((destination, 1))
        return str(probe.getsockname()[0])


def sent_traffic(address: str) -> Traffic:
    """Return the traffic sent through loopback and through the interface that has this address."""
    return read_traffic(lambda name: _interface_address(name) == address)


def _interface_address(name: str) -> str | None:
    if sys.platform != "linux":
        raise OSError("a host needs Linux")
    import fcntl

    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        return socket.inet_ntoa(fcntl.ioctl(probe, _SIOCGIFADDR, struct.pack("40s", name.encode()))[20:24])
    return None
