"""Members that find each other by names, by IPv4 and IPv6, over real sockets."""

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

from rapid import Cluster, Endpoint, Settings, discovery
from rapid._member.seeding.seeds import FAILED
from tests.member.transport.authority import CertificateAuthority
from tests.member.transport.names import Names, is_here
from tests.support.joining import fail_to_join
from tests.support.ports import free_port, free_ports
from tests.support.processes import run_python
from tests.support.waiting import until

V4, V6, NAME = "127.0.0.1:0", "[::1]:0", "localhost:0"
LOCAL = Settings.local()


ipv6 = pytest.mark.skipif(not is_here("::1"), reason="nothing can listen on ::1 on this machine")


async def member(stack: AsyncExitStack, listen: str, seeds: Any = (), **options: Any) -> Cluster:
    cluster = Cluster(
        listen, seeds=seeds, **{"settings": LOCAL, "tls": False, "bootstrap_expect": 1, **options}
    )
    return await stack.enter_async_context(cluster)


async def until_all_agree(clusters: Sequence[Cluster]) -> None:
    """Wait until all of these, and only so many, are in one view."""
    await until(
        lambda: (
            all(cluster.view.size == len(clusters) for cluster in clusters)
            and len({cluster.view for cluster in clusters}) == 1
        )
    )


@pytest.mark.first_case
@pytest.mark.parametrize(
    "listens",
    [
        (V4, NAME),
        (NAME, NAME),
        pytest.param((V6, V6), marks=ipv6),
        pytest.param((V6, V4, NAME), marks=ipv6),
        pytest.param((V4, V6, NAME, V6), marks=ipv6),
    ],
    ids=" ".join,
)
async def test_members_of_all_kinds_form_a_cluster(listens: tuple[str, ...]) -> None:
    async with AsyncExitStack() as stack:
        founder = await member(stack, listens[0])
        rest = [await member(stack, listen, [founder.endpoint]) for listen in listens[1:]]
        await until_all_agree([founder, *rest])
        hosts = [cluster.endpoint.host for cluster in (founder, *rest)]
        assert hosts == [listen.rpartition(":")[0].strip("[]") for listen in listens]
        # each is watched at its address, and found gone there
        await rest[-1].leave()
        await until_all_agree([founder, *rest[:-1]])


async def test_a_name_leads_to_a_member_that_is_known_by_its_address() -> None:
    async with AsyncExitStack() as stack:
        a = await member(stack, V4)
        b = await member(stack, V4, [f"localhost:{a.endpoint.port}"])
        await until_all_agree([a, b])


@pytest.mark.parametrize(
    ("listen", "advertise"),
    [
        ("0.0.0.0:0", V4),
        ("0.0.0.0:0", NAME),
        pytest.param("[::]:0", V6, marks=ipv6),
        pytest.param("[::]:0", V4, marks=ipv6),
    ],
)
async def test_listening_on_all_addresses(listen: str, advertise: str) -> None:
    async with AsyncExitStack() as stack:
        a = await member(stack, listen, advertise=advertise)
        assert (a.endpoint.host, a.endpoint.port != 0) == (Endpoint.parse(advertise).host, True)
        b = await member(stack, listen, [a.endpoint], advertise=advertise)
        await until_all_agree([a, b])


@pytest.mark.parametrize("others", [(), ("127.0.0.1:1",)], ids=["alone", "with one that is not there"])
@pytest.mark.parametrize(
    ("listen", "advertise", "seed"),
    [
        ("127.0.0.1", "localhost", "localhost"),
        ("127.0.0.1", "localhost", "LOCALHOST"),
        ("127.0.0.1", "localhost", "127.0.0.1"),
        ("127.0.0.1", None, "localhost"),
        pytest.param("[::1]", None, "[0:0:0:0:0:0:0:1]", marks=ipv6),
        pytest.param("[::]", "localhost", "[::1]", marks=ipv6),
    ],
)
async def test_the_first_seed_founds_by_whatever_name_it_is_called(
    listen: str, advertise: str | None, seed: str, others: tuple[str, ...]
) -> None:
    port = free_port()
    async with AsyncExitStack() as stack:
        founder = await member(
            stack,
            f"{listen}:{port}",
            [f"{seed}:{port}", *others],
            advertise=advertise and f"{advertise}:{port}",
        )
        assert founder.view.size == 1


async def test_several_start_with_the_same_names_as_seeds() -> None:
    ports = free_ports(3)
    seeds = [f"localhost:{port}" for port in ports]
    clusters = [Cluster(f"127.0.0.1:{port}", seeds=seeds, settings=LOCAL) for port in ports]
    async with AsyncExitStack() as stack:
        await asyncio.gather(*map(stack.enter_async_context, clusters))
        await until_all_agree(clusters)


# providers


async def test_the_names_of_seeds_are_resolved_anew_at_each_try(names: Names) -> None:
    async with AsyncExitStack() as stack:
        a = await member(stack, V4)
        names.addresses["cache.example"] = ["192.0.2.1"]
        b = Cluster(
            V4, bootstrap_expect=1, seeds=discovery.dns("cache.example", a.endpoint.port), settings=LOCAL
        )
        starting = asyncio.create_task(b.start())
        await until(lambda: len(names.asked) > 1)
        assert not starting.done()
        names.addresses["cache.example"] = ["192.0.2.1", "127.0.0.1"]
        await starting
        stack.push_async_callback(b.leave)
        await until_all_agree([a, b])


async def test_what_is_wrong_with_the_seeds_is_in_the_error(tmp_path: Path) -> None:
    await fail_to_join(
        V4, "the seed provider: FileNotFoundError: .*nowhere", seeds=discovery.file(tmp_path / "nowhere")
    )


@pytest.mark.slow
async def test_a_provider_that_fails_and_hangs_does_not_stop_a_member() -> None:
    settings = Settings.local(join_attempt_timeout=0.02, seed_probe_interval=0.05)
    answers = 0

    async def unsteady() -> list[str]:
        nonlocal answers
        answers += 1
        if answers % 2:
            raise ConnectionError("the registry is away")
        if answers > 2:
            await asyncio.Event().wait()
        return [str(a.endpoint)]

    async with AsyncExitStack() as stack:
        a = await member(stack, V4, settings=settings)
        b = await member(stack, V4, unsteady, settings=settings)
        await until_all_agree([a, b])
        await until(lambda: b.stats[FAILED] > 5)
        c = await member(stack, V4, [b.endpoint], settings=settings)
        await until_all_agree([a, b, c])


async def test_a_provider_that_hangs_from_the_first_time_on() -> None:
    async def hanging() -> list[str]:
        await asyncio.Event().wait()
        return []

    await fail_to_join(
        V4, "the seed provider: no answer within 0.1 s", {"join_attempt_timeout": 0.02}, seeds=hanging
    )


# with TLS


async def test_with_tls_a_name_is_dialled_as_it_is_written(tmp_path: Path) -> None:
    """The certificate names it, and not its address."""
    tls = CertificateAuthority(tmp_path / "ca").tls(hosts=("localhost",))
    async with AsyncExitStack() as stack:
        a = await member(stack, V4, advertise=NAME, tls=tls)
        b = await member(stack, V4, [f"localhost:{a.endpoint.port}"], advertise=NAME, tls=tls)
        await until_all_agree([a, b])
        assert b.stats["handshakes_failed"] == 0


async def test_with_one_name_in_all_certificates_names_are_resolved(tmp_path: Path, names: Names) -> None:
    """gRPC's own resolver knows nothing of this name."""
    tls = CertificateAuthority(tmp_path / "ca").tls(hosts=("rapid.example",), server_name="rapid.example")
    names.addresses["cache.example"] = ["127.0.0.1"]
    async with AsyncExitStack() as stack:
        a = await member(stack, V4, tls=tls)
        b = await member(stack, V4, discovery.dns("cache.example", a.endpoint.port), tls=tls)
        await until_all_agree([a, b])


@pytest.mark.slow
@pytest.mark.parametrize("listen", [V4, pytest.param(V6, marks=ipv6)])
def test_listening_on_an_address_loads_no_tables_of_unicode(listen: str) -> None:
    code = (
        "import asyncio, sys, rapid\n"
        "async def main():\n"
        f"    async with rapid.Cluster({listen!r}) as cluster:\n"
        "        print(cluster.endpoint.host, {'encodings.idna', 'unicodedata'} & {*sys.modules})\n"
        "asyncio.run(main())"
    )
    done = run_python("-c", code, timeout=60)
    assert done.stdout == f"{Endpoint.parse(listen).host} set()\n"
