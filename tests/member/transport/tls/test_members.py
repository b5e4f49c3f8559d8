"""TLS between whole members: who joins, and who does not."""

from pathlib import Path

import grpc
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, rsa

import rapid
from rapid import TLS, Cluster, Endpoint, Member, Settings, TLSError, ViewChange
from rapid.detection.alert import Alert, Status
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId
from rapid.protocol.messages import GossipBatch
from tests.member.transport.authority import CertificateAuthority
from tests.support.joining import fail_to_join
from tests.support.library_loop import on_library_loop
from tests.support.waiting import until

from .clients import CLIENTS, call, client, frame

HERE = "127.0.0.1:0"


async def three(settings: Settings, *tls: TLS) -> tuple[Cluster, Cluster, Cluster]:
    """A cluster that has formed."""
    a = Cluster(HERE, settings=settings, tls=tls[0])
    await a.start()
    b, c = (Cluster(HERE, seeds=[a.endpoint], settings=settings, tls=each) for each in tls[1:])
    await b.start()
    await c.start()
    await until(lambda: a.view == b.view == c.view and a.view.size == 3)
    return a, b, c


@on_library_loop
async def test_a_cluster_forms_and_agrees_on_a_crash(authority: CertificateAuthority) -> None:
    a, b, c = await three(Settings.local(), *(authority.tls(name, verify_address=True) for name in "abc"))
    changes = a.changes()
    await anext(changes)
    await c.close()
    change = await anext(changes)
    assert isinstance(change, ViewChange)
    assert [removal.endpoint for removal in change.removed] == [c.endpoint]
    await until(lambda: b.view == a.view)
    await b.close()
    await a.close()


@on_library_loop
async def test_members_accept_each_others_kinds_of_keys(authority: CertificateAuthority) -> None:
    keys = (
        rsa.generate_private_key(65537, 2048),
        *map(ec.generate_private_key, (ec.SECP256R1(), ec.SECP384R1())),
    )
    files = [authority.issue(name, key=key) for name, key in zip("abc", keys, strict=True)]
    for member in await three(Settings.local(), *(TLS(**each) for each in files)):
        await member.close()


def accusation(view: rapid.View, accused: Endpoint, sender: Endpoint) -> bytes:
    """What all the observers of a member would say if it were down."""
    configuration = Configuration.of(
        ClusterId(bytes.fromhex(view.cluster_id)), view.version, view.members, Settings().k
    )
    member = view.member(accused)
    assert member is not None
    observers = configuration.observers(accused)
    alerts = tuple(
        Alert(
            observer,
            Member(accused, member.node_id),
            Status.DOWN,
            sum(1 << ring for ring, other in enumerate(observers) if other == observer),
        )
        for observer in dict.fromkeys(observers)
    )
    return frame(sender, GossipBatch(sender, configuration.cluster_id, view.version, alerts))


@on_library_loop
async def test_outsiders_neither_join_nor_alert(
    authority: CertificateAuthority, stranger: CertificateAuthority
) -> None:
    members = a, b, c = await three(Settings.local(), *[authority.tls()] * 3)
    before = a.view
    try:
        for tls, why in ((None, "perhaps it speaks only TLS"), (stranger.tls(), "TLS handshake failed: ")):
            await fail_to_join(HERE, f"{a.endpoint}: .*{why}", seeds=[a.endpoint], tls=tls)
        for make in CLIENTS.values():
            said = accusation(before, c.endpoint, b.endpoint)
            code, _ = await call(a.endpoint, make(authority, stranger), said)
            assert code is grpc.StatusCode.UNAVAILABLE
        assert a.view == b.view == c.view == before
        # it is the certificate that makes the difference
        certificate, key = authority.pair()
        insider = client(authority, certificate=certificate, key=key)
        await call(a.endpoint, insider, accusation(before, c.endpoint, b.endpoint))
        await until(lambda: a.view.version == before.version + 1)
        assert c.endpoint not in a.view
        assert not any(key.startswith("malformed:") for key in a.stats)
    finally:
        for cluster in members:
            await cluster.close()


@on_library_loop
async def test_a_member_with_tls_does_not_join_one_without(authority: CertificateAuthority) -> None:
    async with Cluster(HERE, settings=Settings.local()) as a:
        await fail_to_join(HERE, "it does not speak TLS", seeds=[a.endpoint], tls=authority.tls())
        assert a.view.size == 1
        assert not a.stats["messages_received"]


@on_library_loop
async def test_a_certificate_that_does_not_name_the_member(authority: CertificateAuthority) -> None:
    tls = authority.tls(hosts=("10.0.0.7",))
    with pytest.raises(TLSError, match="names 10.0.0.7 and not 127.0.0.1") as caught:
        await Cluster(HERE, tls=tls).start()
    assert caught.value.field == "certificate"
    # it is the name that the others use that counts
    async with Cluster(HERE, advertise="10.0.0.7:0", tls=tls) as cluster:
        assert cluster.endpoint.host == "10.0.0.7"


@on_library_loop
async def test_certificates_that_went_bad_before_the_start(authority: CertificateAuthority) -> None:
    files = authority.issue()
    cluster = Cluster(HERE, tls=TLS(**files))
    files["key"].unlink()
    with pytest.raises(TLSError, match="^key: .*No such file"):
        await cluster.start()


async def test_files_as_windows_saves_them(authority: CertificateAuthority) -> None:
    tls = authority.tls("a")
    for path in map(Path, (tls.ca, tls.certificate, tls.key)):
        path.write_text(path.read_text(), encoding="utf-8-sig", newline="\r\n")
    async with (
        Cluster(HERE, settings=Settings.local(), tls=tls) as a,
        Cluster(HERE, seeds=[a.endpoint], settings=Settings.local(), tls=tls) as b,
    ):
        assert b.view.size == 2
