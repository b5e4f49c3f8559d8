"""Seeds from files and SRV records."""

import asyncio
import json
import os
import sys
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import dns.message
import dns.name
import dns.rcode
import dns.resolver
import dns.rrset
import pytest
from dns.asyncresolver import Resolver

import rapid
from rapid import Endpoint, discovery
from rapid._member.seeding.seeds import FAILED, PROVIDER, Discovery
from rapid._member.transport.daemon_thread import on_daemon_thread
from tests.member.transport.names import Names

from .test_seeds import ME, at, looking

# files


async def test_a_file_is_read_anew_each_time(tmp_path: Path) -> None:
    path = tmp_path / "seeds"
    path.write_text("# the first two racks\n10.0.0.1:7400\n\n  [::1]:7401  # the old one\n", encoding="utf-8")
    found, _ = looking(discovery.file(path))
    assert await found.addresses(ME) == [*at("10.0.0.1"), Endpoint("::1", 7401)]
    path.write_text("10.0.0.2:7400", encoding="utf-8-sig")  # as Windows writes it
    assert await found.addresses(ME) == at("10.0.0.2")
    path.write_text("# nobody at all\n", encoding="utf-8")
    assert await found.addresses(ME) == []
    assert {what: str(why) for what, why in found.seed_errors().items()} == {PROVIDER: "it returned no seeds"}


@pytest.mark.parametrize(
    ("content", "why"),
    [
        (None, "FileNotFoundError: "),
        (b"10.0.0.3:7400\nhalf a li", "seeds, line 2: invalid address 'half'"),
        (b"10.0.0.3:0\n", "seeds, line 1: invalid seed 10.0.0.3:0"),
        (b"\xff\xfe\x00", "seeds, line 1: not UTF-8"),
    ],
)
async def test_a_file_that_is_missing_or_broken(tmp_path: Path, content: bytes | None, why: str) -> None:
    path = tmp_path / "seeds"
    path.write_text("10.0.0.1:7400", encoding="utf-8")
    found, stats = looking(discovery.file(str(path)))
    assert await found.addresses(ME) == at("10.0.0.1")
    if content is None:
        path.unlink()
    else:
        path.write_bytes(content)
    assert await found.addresses(ME) == at("10.0.0.1")
    assert why in found.seed_errors()[PROVIDER].text
    assert stats == {FAILED: 1}
    path.write_text("10.0.0.2:7400", encoding="utf-8")
    assert await found.addresses(ME) == at("10.0.0.2")


async def test_an_unchanged_file_is_not_parsed_again(tmp_path: Path) -> None:
    (path := tmp_path / "seeds").write_text("10.0.0.1:7400", encoding="utf-8")
    provide = discovery.file(path)
    first = (await provide()).pop()  # a caller may change its list
    assert (await provide())[0] is first


async def test_a_file_that_cannot_be_examined_is_a_failed_look_up(tmp_path: Path) -> None:
    # as in a closed folder, which root could enter
    found, stats = looking(discovery.file(tmp_path / ("long" * 100)))
    assert await found.addresses(ME) == []
    assert stats == {FAILED: 1}


# SRV


class Nameserver(asyncio.DatagramProtocol):
    """Knows SRV records only."""

    def __init__(self, records: dict[str, list[str]]) -> None:
        self.records = records

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def datagram_received(self, data: bytes, peer: tuple[str | Any, int]) -> None:
        query = dns.message.from_wire(data)
        answer = dns.message.make_response(query)
        name = query.question[0].name.to_text()
        if name in self.records:
            answer.answer.append(dns.rrset.from_text(name, 60, "IN", "SRV", *self.records[name]))
        elif name.endswith(".broken.test."):
            answer.set_rcode(dns.rcode.SERVFAIL)
        elif not name.endswith(".wildcard.test."):
            answer.set_rcode(dns.rcode.NXDOMAIN)
        self.transport.sendto(answer.to_wire(), peer)


@asynccontextmanager
async def nameserver(records: dict[str, list[str]]) -> AsyncIterator[Resolver]:
    """A resolver that asks one that has these records."""
    transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
        lambda: Nameserver(records), local_addr=("127.0.0.1", 0)
    )
    resolver = Resolver(configure=False)
    resolver.nameservers = ["127.0.0.1"]
    resolver.port = transport.get_extra_info("sockname")[1]
    resolver.search = [dns.name.from_text("example.org.")]
    try:
        yield resolver
    finally:
        transport.close()


async def test_srv_records_come_by_priority_weight_and_name(names: Names) -> None:
    name = "_rapid._tcp.example.org."
    records = {
        name: [
            "20 0 7400 spare.example.org.",
            "10 1 7402 light.example.org.",
            "10 5 7401 heavy.example.org.",
            "10 1 7400 a.example.org.",
        ]
    }
    names.addresses = {"heavy.example.org": ["10.0.0.1", "10.0.0.2"], "a.example.org": ["10.0.0.3"]}
    async with nameserver(records) as resolver:
        # as it stands in the DNS, and completed by the search domain
        for text in (name, "_rapid._tcp"):
            found, _ = looking(discovery.srv(text, resolver=resolver))
            assert await found.addresses(ME) == [
                Endpoint("10.0.0.1", 7401),
                Endpoint("10.0.0.2", 7401),
                Endpoint("10.0.0.3", 7400),
                Endpoint("light.example.org", 7402),
                Endpoint("spare.example.org", 7400),
            ]
            assert len(found.seed_errors()) == 2
        found, _ = looking(discovery.srv(name, resolver=resolver), as_written=True)
        assert [str(seed) for seed in await found.addresses(ME)][:2] == [
            "heavy.example.org:7401",
            "a.example.org:7400",
        ]


async def test_srv_records_are_asked_for_anew_and_the_last_good_ones_stay(names: Names) -> None:
    name = "_rapid._tcp.example.org."
    records = {name: ["0 0 7400 a.example.org."]}
    names.addresses = {"a.example.org": ["10.0.0.1"], "b.example.org": ["10.0.0.2"]}
    async with nameserver(records) as resolver:
        found, stats = looking(discovery.srv("_rapid._tcp.example.org", resolver=resolver))
        assert await found.addresses(ME) == at("10.0.0.1")
        records[name] = ["0 0 7400 b.example.org."]
        assert await found.addresses(ME) == at("10.0.0.2")
        del records[name]
        assert await found.addresses(ME) == at("10.0.0.2")
        assert found.seed_errors()[PROVIDER].text.startswith("NXDOMAIN: ")
        assert stats == {FAILED: 1}
        records[name] = ["0 0 0 ."]
        assert await found.addresses(ME) == [], "the service is not offered"


async def test_an_srv_record_with_port_0_is_skipped_with_one_warning(
    caplog: pytest.LogCaptureFixture,
) -> None:
    name = "_rapid._tcp.example.org."
    async with nameserver({name: ["0 0 0 b.example.org.", "0 0 7400 a.example.org."]}) as resolver:
        provider = discovery.srv(name, resolver=resolver)
        assert [await provider() for _ in range(2)] == [at("a.example.org")] * 2
    (warning,) = [one.getMessage() for one in caplog.records if one.levelname == "WARNING"]
    assert "b.example.org" in warning


def test_srv_without_dnspython_says_what_to_install(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "dns.asyncresolver", None)
    with pytest.raises(rapid.SettingsError, match=r"rapid-membership\[dns\]"):
        discovery.srv("_rapid._tcp.example.org")


def test_srv_refuses_a_synchronous_resolver_at_once() -> None:
    with pytest.raises(rapid.SettingsError, match=r"^resolver: .*dns\.asyncresolver"):
        discovery.srv("_rapid._tcp.example.org", resolver=dns.resolver.Resolver(configure=False))


@pytest.mark.parametrize("name", ["a..b", "x" * 64 + ".example"])
def test_srv_of_what_is_no_name(name: str) -> None:
    with pytest.raises(rapid.SettingsError, match=r"valid name.*DNS"):
        discovery.srv(name)


@pytest.mark.parametrize("domain", ["wildcard.test.", "broken.test."])
@pytest.mark.parametrize("name", ["_rapid._tcp", "_rapid._tcp.example.org"])
async def test_a_search_domain_does_not_hide_srv_records(domain: str, name: str) -> None:
    async with nameserver({"_rapid._tcp.example.org.": ["0 0 7400 a.example.org."]}) as resolver:
        resolver.ndots = 5
        resolver.search.insert(0, dns.name.from_text(domain))
        assert await discovery.srv(name, resolver=resolver)() == at("a.example.org")


async def test_spellings_of_one_address_are_one_seed() -> None:
    me = Endpoint("Node-1", 7400)
    provider = discovery.static(["NODE-1:7400", "[fd00::a]:7400", "[FD00:0::A]:7400"])
    assert await looking(provider)[0].addresses(me) == [me, Endpoint("fd00::a", 7400)]


# programs


@pytest.mark.parametrize(
    "output",
    ["10.0.0.2\t10.0.0.1:7400\r\nfd00::1\n", json.dumps(["fd00::1", "10.0.0.2", "10.0.0.1"], indent=1)],
)
async def test_seeds_from_a_program(output: str) -> None:
    provider = discovery.command(
        [sys.executable, "-ISc", f"open(1, 'wb').write({output.encode()})"], port=7400
    )
    assert await provider() == at("10.0.0.1", "10.0.0.2", "fd00::1")


async def test_a_program_has_its_own_timeout() -> None:
    found = Discovery(discovery.command(["sh", "-c", "sleep 0.1; echo 10.0.0.1:7400"]), 0.01, Counter())
    assert await found.addresses(ME) == at("10.0.0.1")


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        (["sh", "-c", "echo a:1; echo no credentials >&2; exit 3"], "exited with status 3: no credentials"),
        (["/no/such/program"], "No such file"),
        (["echo", "$HOME:1"], "the output of echo, line 1: invalid address '$HOME:1'"),
        (["echo", "10.0.0.1"], "expected HOST:PORT"),
        (["yes", "a:1"], "yes printed more than 1048576 bytes"),
        (["true"], "it returned no seeds"),
    ],
)
async def test_a_program_that_fails(arguments: list[str], why: str) -> None:
    found, stats = looking(discovery.command(arguments))
    assert await found.addresses(ME) == []
    assert why in found.seed_errors()[PROVIDER].text
    assert stats == {FAILED: 1}


async def test_a_program_that_hangs_is_killed_with_its_children(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "held")
    provider = discovery.command(["sh", "-c", 'sleep 1000 > "$0" & wait', tmp_path / "held"], timeout=1)
    # the pipe ends only when the child has ended
    held = asyncio.create_task(on_daemon_thread((tmp_path / "held").read_bytes))
    with pytest.raises(TimeoutError, match=r"sh .* within 1 s"):
        await provider()
    assert await held == b""


@pytest.mark.parametrize("arguments", ["aws ec2", [], [""], ["echo", 1]])
def test_a_command_is_a_list_of_words(arguments: Any) -> None:
    with pytest.raises(rapid.SettingsError, match="list of a program"):
        discovery.command(arguments)
