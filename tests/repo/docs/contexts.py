"""What is there while a block runs that says ``<!-- context: NAME -->``: an async function of that name.

Blocks that say nothing have their page's, if :data:`OF_PAGES` has one. It is given the bench before the
block runs. It may put names into ``bench.names`` and enter what has to last until the block's end into
``bench.stack``.
"""

import os
import secrets
import sys
from collections.abc import Awaitable, Callable
from types import ModuleType
from typing import Any
from unittest import mock

import rapid
from rapid.cli import main

from .page_runner import PageRunner
from .programs import defined_by


async def a_cluster_with_tls(bench: PageRunner) -> None:
    """A member with TLS runs at 10.0.0.5:7400, and 10.0.0.7 has a certificate in pki/."""
    _, certificate, key = _certify(bench, "127.0.0.1")
    (bench.here / "pki" / "member-10.0.0.7.pem").write_bytes(certificate)
    (bench.here / "pki" / "member-10.0.0.7.key").write_bytes(key)
    pki = bench.here / "pki"
    tls = rapid.TLS(
        ca=pki / "ca.pem",
        certificate=pki / "member-127.0.0.1.pem",
        key=pki / "member-127.0.0.1.key",
        verify_address=True,
    )
    await _member(bench, bench.address("10.0.0.5:7400"), tls=tls)


async def a_secret(bench: PageRunner) -> None:
    """The variable RAPID_SECRET is set."""
    bench.stack.enter_context(mock.patch.dict(os.environ, RAPID_SECRET=secrets.token_hex(32)))


async def a_cluster_with_a_secret(bench: PageRunner) -> None:
    """RAPID_SECRET is set, and a member that uses it runs at 10.0.0.5:7400."""
    await a_secret(bench)
    await _member(bench, bench.address("10.0.0.5:7400"))


async def a_running_member(bench: PageRunner) -> None:
    """The name ``cluster`` is a member that has started."""
    bench.names["cluster"] = await bench.stack.enter_async_context(rapid.Cluster("127.0.0.1:0"))


async def a_shell_with_seeds(bench: PageRunner) -> None:
    """The variable RAPID_SEEDS, as the commands of the recipes set it."""
    bench.stack.enter_context(mock.patch.dict(os.environ, RAPID_SEEDS="127.0.0.1:7400"))


async def the_web_service(bench: PageRunner) -> None:
    """The page's earlier blocks can be imported as ``web``."""
    sys.modules["web"] = bench.module
    bench.stack.callback(sys.modules.pop, "web")


async def the_draining_program(bench: PageRunner) -> None:
    """The program of the guide to starting and stopping can be imported as ``worker``."""
    sys.modules["worker"] = module = ModuleType("worker")
    bench.stack.callback(sys.modules.pop, "worker")
    vars(module).update(defined_by("applications.md", "def take_jobs"))


OF_PAGES: dict[str, Callable[[PageRunner], Awaitable[None]]] = {
    "docs/guides/threads.md": a_shell_with_seeds,
}


async def _member(bench: PageRunner, listen: str, **options: Any) -> None:
    """One that lasts as long as the block, and does not take the time to leave."""
    cluster = rapid.Cluster(listen, **options)
    bench.stack.push_async_callback(cluster.close)
    await cluster.start()


def _certify(bench: PageRunner, host: str) -> tuple[bytes, bytes, bytes]:
    """The authority's certificate, and the host's with its key."""
    pki = bench.here / "pki"
    assert main(["certs", str(pki), "--host", host]) == 0
    files = ("ca.pem", f"member-{host}.pem", f"member-{host}.key")
    ca, certificate, key = ((pki / name).read_bytes() for name in files)
    return ca, certificate, key
