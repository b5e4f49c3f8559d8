"""Loopback ports on which nothing listens now. Another process may still take one first."""

import socket
from contextlib import ExitStack


def free_ports(count):
    # all stay bound until the last is, so that they differ
    with ExitStack() as stack:
        trials = [stack.enter_context(socket.socket()) for _ in range(count)]
        for trial in trials:
            trial.bind(("127.0.0.1", 0))
        return [trial.getsockname()[1] for trial in trials]


def free_port():
    return free_ports(1)[0]


def free_endpoints(count):
    return [f"127.0.0.1:{port}" for port in free_ports(count)]
