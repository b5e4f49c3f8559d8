"""``TLS()`` refuses exactly those authorities with which gRPC cannot complete a handshake."""

from datetime import UTC, datetime, timedelta
from functools import cache
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, padding, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

import rapid
from rapid._member.transport.tls import certificates
from tests.member.transport.test_transport import peer
from tests.support.library_loop import on_library_loop
from tests.support.waiting import until

SHA256 = hashes.SHA256()


def curve(kind: Any) -> Any:
    return lambda: ec.generate_private_key(kind())


@cache
def rsa_key() -> Any:
    return rsa.generate_private_key(65537, 2048)


def pss(salt: int) -> dict[str, Any]:
    return {"algorithm": SHA256, "rsa_padding": padding.PSS(padding.MGF1(SHA256), salt)}


AUTHORITIES: dict[str, tuple[Any, dict[str, Any], str | None]] = {
    "P-224": (curve(ec.SECP224R1), {"algorithm": hashes.SHA224()}, None),
    "P-521": (curve(ec.SECP521R1), {"algorithm": hashes.SHA512()}, None),
    "Ed25519": (ed25519.Ed25519PrivateKey.generate, {"algorithm": None}, None),
    "RSA": (rsa_key, {"algorithm": SHA256}, None),
    "RSA with PSS padding": (rsa_key, pss(32), None),
    "RSA with a long salt": (rsa_key, pss(200), "a salt"),
    "RSA with SHA-3": (rsa_key, {"algorithm": hashes.SHA3_256()}, "sign (it )?with SHA-256"),
    "Ed448": (ed448.Ed448PrivateKey.generate, {"algorithm": None}, r"\(Ed448\)"),
    "brainpool": (curve(ec.BrainpoolP256R1), {"algorithm": SHA256}, r"\(brainpoolP256r1\)"),
    "secp256k1": (curve(ec.SECP256K1), {"algorithm": SHA256}, r"\(secp256k1\)"),
}
"""How the key is made, how it signs, and what the error says, if there is one."""


def issue(name: str, key: Any, issuer: str, signer: Any, how: dict[str, Any]) -> bytes:
    now = datetime.now(UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(x509.Name.from_rfc4514_string(f"CN={name}"))
        .issuer_name(x509.Name.from_rfc4514_string(f"CN={issuer}"))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(hours=1))
        .not_valid_after(now + timedelta(hours=1))
        .add_extension(x509.BasicConstraints(ca=name != "member", path_length=None), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))]), critical=False)
        .sign(signer, **how)
        .public_bytes(Encoding.PEM)
    )


def write_files(directory: Path, authority: str, intermediate: bool) -> dict[str, Any]:
    make, how, _ = AUTHORITIES[authority]
    signer, key = make(), curve(ec.SECP256R1)()
    ca, chain = issue("ca", signer, "ca", signer, how), issue("member", key, "ca", signer, how)
    if intermediate:
        root, plain = curve(ec.SECP256R1)(), {"algorithm": SHA256}
        ca, chain = issue("root", root, "root", root, plain), chain + issue("ca", signer, "root", root, plain)
    unrelated = ed448.Ed448PrivateKey.generate()  # a bundle may have any other authority
    contents = {
        "ca": issue("other", unrelated, "other", unrelated, {"algorithm": None}) + ca,
        "certificate": chain,
        "key": key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()),
    }
    for field, content in contents.items():
        (directory / field).write_bytes(content)
    return {field: directory / field for field in contents}


@pytest.mark.parametrize(
    ("authority", "intermediate"),
    [*((name, False) for name in AUTHORITIES), ("Ed448", True), ("P-521", True)],
)
@on_library_loop
async def test_an_authority_works_or_is_refused_by_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, authority: str, intermediate: bool
) -> None:
    files, problem = write_files(tmp_path, authority, intermediate), AUTHORITIES[authority][2]
    if problem is not None:
        with pytest.raises(rapid.TLSError, match=problem):
            rapid.TLS(**files)
        # gRPC must really fail with what is refused
        monkeypatch.setattr(certificates, "names_in", lambda *_: (True, [], ["127.0.0.1"]))
    tls = rapid.TLS(**files)
    async with peer(tls=tls) as a, peer(tls=tls) as b:
        a.say(b.me)
        await until(lambda: b.messages or a.failures)
        assert bool(b.messages) == (problem is None)


@pytest.mark.parametrize("field", ["ca", "certificate"])
def test_the_file_with_an_authoritys_unusable_signature_is_named(tmp_path: Path, field: str) -> None:
    files, plain = write_files(tmp_path, "P-224", False), {"algorithm": SHA256}
    key = load_pem_private_key(files["key"].read_bytes(), None)
    root, middle = rsa_key(), curve(ec.SECP256R1)()
    contents = {
        "ca": issue("root", root, "root", root, plain),
        "certificate": issue("member", key, "middle", middle, plain),
    }
    contents[field] += issue("middle", middle, "root", root, pss(200))
    for name, content in contents.items():
        files[name].write_bytes(content)
    with pytest.raises(rapid.TLSError, match="an authority with a signature") as raised:
        rapid.TLS(**files)
    assert raised.value.field == field
