"""Loopback ports on which nothing listens, and which no other test takes first.

They lie below the range from which the system chooses for port 0 and for outgoing connections. A UDP socket
with the same number marks each one as taken for all other test processes.
"""

import socket
from collections import deque
from random import SystemRandom

PORTS = range(20_000, 30_000)
_MOST_MARKS = 100
_marks = deque()


def free_port():
    for port in SystemRandom().choices(PORTS, k=100):
        with socket.socket(type=socket.SOCK_DGRAM) as mark, socket.socket() as trial:
            try:
                mark.bind(("127.0.0.1", port))
                trial.bind(("127.0.0.1", port))
            except OSError:
                continue
            _marks.append(mark.detach())
        if len(_marks) > _MOST_MARKS:
            socket.close(_marks.popleft())
        return port
    raise AssertionError(f"found no free port in {PORTS}")


def free_ports(count):
    return [free_port() for _ in range(count)]


def free_endpoints(count):
    return [f"127.0.0.1:{port}" for port in free_ports(count)]
