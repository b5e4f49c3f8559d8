"""Addresses for the processes of a benchmark."""

import random
import socket

PORTS = range(20000, 32000)
"""Below the range of ephemeral ports."""


def free_addresses(count: int, host: str = "127.0.0.1") -> list[str]:
    """Return addresses that are free for TCP and UDP now. Another process may still take one first."""
    found: list[str] = []
    first = random.choice(PORTS)
    for offset in range(len(PORTS)):
        if len(found) == count:
            break
        port = PORTS[(first + offset) % len(PORTS)]
        if _is_free(host, port, socket.SOCK_STREAM) and _is_free(host, port, socket.SOCK_DGRAM):
            found.append(f"{host}:{port}")
    return found


def _is_free(host: str, port: int, kind: socket.SocketKind) -> bool:
    with socket.socket(socket.AF_INET, kind) as probe:
        try:
            probe.bind((host, port))
        except OSError:
            return False
        return True
