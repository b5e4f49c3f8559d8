"""TLS from a shared secret: who joins, which secrets are refused, and where a secret never appears."""

import base64
import os
import pickle
import random
import shutil
import string
import threading
import traceback
from collections import Counter
from contextlib import AsyncExitStack
from dataclasses import asdict, astuple

import pytest
from cryptography import x509
from structlog.testing import capture_logs

from rapid import TLS, Cluster, JoinError, Settings, SettingsError, TLSError
from rapid._member.transport.tls import Material, load
from rapid._member.transport.tls.credentials import Credentials
from rapid._member.transport.tls.secret import parse_secrets
from tests.support.joining import fail_to_join
from tests.support.library_loop import on_library_loop
from tests.support.ports import free_port
from tests.support.processes import run_command, run_python
from tests.support.waiting import until

OLD = "9f3c71e08ab4d25c6e1f70b39a48cd52e7061bf9843a5dc2079e6b1f48d3a5c0"
NEW = "Zr4+k1Qx/8bT0vLm7WcY2eHs9uJd5nPa3gXo6iFq0Bw="
HERE = "127.0.0.1:0"


@pytest.fixture(autouse=True)
def no_secret_in_the_environment(monkeypatch):
    monkeypatch.delenv("RAPID_SECRET", raising=False)
    monkeypatch.delenv("RAPID_SECRET_FILE", raising=False)


async def start(stack, tls, *seeds, **settings):
    cluster = Cluster(HERE, seeds=[s.endpoint for s in seeds], tls=tls, settings=Settings.local(**settings))
    stack.push_async_callback(cluster.close)
    await cluster.start()
    return cluster


@on_library_loop
async def test_members_in_the_middle_of_a_rotation_form_one_cluster():
    async with AsyncExitStack() as stack:
        a = await start(stack, TLS.from_secret(OLD, NEW))
        b = await start(stack, pickle.loads(pickle.dumps(TLS.from_secret(NEW, OLD))), a)
        await until(lambda: a.view == b.view and a.view.size == 2)


@on_library_loop
@pytest.mark.parametrize(
    ("secrets", "told"),
    [
        ([NEW], "handshake failed: the secrets differ"),
        # the joiner trusts the seed, so only the seed's check keeps it out
        ([NEW, OLD], "perhaps the secrets differ"),
        ([], "needs a secret"),
    ],
)
async def test_a_process_without_the_secret_stays_out_and_is_told_why(secrets, told):
    async with AsyncExitStack() as stack:
        seed = await start(stack, TLS.from_secret(OLD))
        await fail_to_join(
            HERE, told, seeds=[seed.endpoint], tls=TLS.from_secret(*secrets) if secrets else None
        )
        assert (seed.view.size, seed.stats.get("streams_accepted", 0)) == (1, 0)


def test_every_release_derives_the_same_authority():
    authority = x509.load_pem_x509_certificate(load(TLS.from_secret(OLD)).ca)
    assert authority.subject.rfc4514_string() == "CN=rapid bf0a3a85cff72ff717d6aa16a7a99814"


@pytest.mark.parametrize(
    "weak",
    [
        "",
        " \n",
        "hunter2",
        OLD[:31],
        "x" * 64,
        "password" * 8,
        "0123456789abcdef" * 4,
        "abcdefghijklmnopqrstuvwxyz0123456789",
        "change-me-to-a-long-random-value-in-production",
        "correct horse battery staple and some more words",
        "$(openssl rand -hex 32)",
        "${RAPID_SECRET_OF_THE_PRODUCTION_CLUSTER}",
        "/run/secrets/the-secret-of-the-rapid-cluster",
        bytes(32),
        bytes(range(64)),
        None,
    ],
)
def test_a_weak_secret_is_refused_with_the_command_for_a_good_one(weak):
    for secrets in ([weak], [OLD, weak]):
        with pytest.raises(TLSError, match="openssl rand -hex 32"):
            TLS.from_secret(*secrets)


def test_random_secrets_are_accepted():
    source = random.Random(1)
    for _ in range(300):
        raw = source.randbytes(32)
        for form in (raw, raw.hex(), raw.hex()[:32], base64.b64encode(raw), base64.urlsafe_b64encode(raw)):
            assert len(parse_secrets("secret", [form])) == 1


@pytest.mark.parametrize(
    "text",
    [
        f"{OLD},{NEW}",
        f" {OLD}, {NEW},\n",
        f'"{OLD} {NEW}"',
        f'["{OLD}", "{NEW}"]',
        f"\ufeff{OLD}\r\n\r\n{NEW}\r\n".encode(),
        f"# in use\n{OLD}  # since May\n{NEW}\n#{OLD[::-1]}\n{OLD}",
    ],
)
def test_secrets_are_read_as_people_write_them(text):
    assert parse_secrets("secret", [text]) == [OLD.encode(), NEW.encode()]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_file_gives_the_same_authority_as_its_text(tmp_path, encoding):
    (path := tmp_path / "secret").write_bytes(f"# cl\u00e9\r\n{OLD}\r\n".encode(encoding))
    assert authorities(TLS.from_secret_file(path)) == authorities(TLS.from_secret(OLD))


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "latin-1"])
def test_a_file_in_another_encoding_is_refused(tmp_path, encoding):
    (path := tmp_path / "secret").write_bytes(f"# cl\u00e9\r\n{OLD}\r\n".encode(encoding))
    with pytest.raises(TLSError, match="save the file as UTF-8"):
        TLS.from_secret_file(path)


def authorities(tls):
    return [each.subject for each in x509.load_pem_x509_certificates(load(tls).ca)]


@pytest.mark.parametrize(
    ("contents", "told"),
    [
        (b"", "empty"),
        (f"RAPID_SECRET={OLD}".encode(), "without 'RAPID_SECRET='"),
        (random.Random(1).randbytes(32), "openssl rand"),
        (b"a" * 70_000, "larger than"),
    ],
    ids=["empty", "variables", "binary", "large"],
)
def test_a_wrong_file_is_named(tmp_path, contents, told):
    (path := tmp_path / "secret").write_bytes(contents)
    with pytest.raises(TLSError, match=told) as caught:
        TLS.from_secret_file(path)
    assert str(path) in str(caught.value)


@pytest.mark.skipif(not hasattr(os, "mkfifo"), reason="no named pipes")
def test_a_pipe_is_read_once(tmp_path):
    os.mkfifo(pipe := tmp_path / "pipe")
    threading.Thread(target=pipe.write_text, args=[OLD], daemon=True).start()
    tls = TLS.from_secret_file(pipe)
    pipe.unlink()
    assert authorities(tls) == authorities(TLS.from_secret(OLD))


def test_a_spoilt_file_leaves_the_previous_secret_in_use(tmp_path):
    (path := tmp_path / "secret").write_text(OLD)
    credentials = Credentials(TLS.from_secret_file(path), stats := Counter())
    before = credentials.channel()
    path.write_text(NEW[:20])
    with capture_logs() as logs:
        assert credentials.channel() is before
    assert stats == {"certificates_rejected": 1}
    assert "too weak" in logs[0]["reason"]
    assert NEW[:20] not in str(logs)


def test_the_environment_gives_the_secret_or_its_file(monkeypatch, tmp_path):
    assert TLS.from_environment(required=False) is None
    with pytest.raises(TLSError, match="RAPID_SECRET: not set"):
        TLS.from_environment()
    monkeypatch.setenv("RAPID_SECRET", "")
    with pytest.raises(TLSError, match="RAPID_SECRET: the secret is empty"):
        TLS.from_environment(required=False)
    (path := tmp_path / "secret").write_text(f"{OLD}\n{NEW}\n")
    monkeypatch.setenv("RAPID_SECRET_FILE", str(path))
    from_file = TLS.from_environment()
    monkeypatch.setenv("RAPID_SECRET", f"{OLD},{NEW}")
    with pytest.raises(TLSError, match="RAPID_SECRET_FILE is set too"):
        TLS.from_environment()
    monkeypatch.delenv("RAPID_SECRET_FILE")
    assert authorities(from_file) == authorities(TLS.from_environment())
    assert len(authorities(from_file)) == 2


@pytest.mark.parametrize(
    "mistake",
    [
        lambda: TLS.from_secret(OLD[:30]),
        lambda: TLS.from_secret(OLD + "\udcff"),
        lambda: TLS.from_secret([OLD]),
        lambda: TLS.from_secret_file(OLD),
        lambda: TLS.from_secret_file(NEW),
        lambda: Cluster(HERE, tls=OLD),
    ],
)
def test_no_error_quotes_a_secret(mistake):
    with pytest.raises(SettingsError) as caught:
        mistake()
    printed = "".join(traceback.format_exception(caught.value))
    assert OLD[:12] not in printed
    assert NEW[:12] not in printed


WATCHED = """
import asyncio, logging, os, sys, rapid
def watch(event, arguments):
    if event == "open" and arguments[2] & (os.O_WRONLY | os.O_RDWR) or event == "subprocess.Popen":
        print("WROTE", arguments)
sys.addaudithook(watch)
logging.basicConfig(level="DEBUG", stream=sys.stdout)
async def main():
    print(tls := rapid.TLS.from_environment())
    async with rapid.Cluster("127.0.0.1:0", tls=tls) as a:
        async with rapid.Cluster("127.0.0.1:0", seeds=[a.endpoint], tls=tls) as b:
            print("size", b.view.size)
asyncio.run(main())
"""


def test_a_member_writes_no_file_and_logs_no_key():
    done = run_python("-B", "-c", WATCHED, env={**os.environ, "RAPID_SECRET": OLD})
    assert "size 2" in done.stdout
    assert not [text for text in ("WROTE", OLD, "PRIVATE KEY") if text in done.stdout + done.stderr]


def test_random_passwords_are_accepted_whole_and_can_be_rotated():
    source = random.Random(1)
    for length in (32, 40, 64) * 200:
        password = "".join(
            source.choices(string.ascii_letters + string.digits + string.punctuation, k=length)
        )
        [secret] = parse_secrets("secret", [password])
        assert secret.decode() in password
        if not password.startswith(("#", ",#")):  # beside another secret, that is a comment
            assert parse_secrets("secret", [f"{OLD}\n{password}"]) == [OLD.encode(), secret]


@pytest.mark.parametrize(
    "text", [f"{OLD},{NEW[:20]}", f"{NEW},${{NEXT}}", f"#{OLD}", f'"{NEW[:31]}"', f"{OLD[:20]},{OLD[20:40]}"]
)
def test_a_mistake_in_a_list_is_not_taken_for_a_password(text):
    with pytest.raises(TLSError):
        parse_secrets("secret", [text])


@pytest.mark.parametrize(
    "value",
    [
        "donotusethisdefaultvalueinrealdeployments",
        "AnotherLongPassphraseOfTheStagingShop42",
        "mnbvcxzlkjhgfdsapoiuytrewq0987654321",
    ],
)
def test_a_typed_secret_is_refused(value):
    with pytest.raises(TLSError, match="too weak: it consists of .*openssl rand") as caught:
        TLS.from_secret(value)
    assert value[5:20] not in str(caught.value)


def test_the_bytes_of_a_text_file_give_no_other_key_than_the_file():
    with pytest.raises(TLSError, match="from_secret_file"):
        TLS.from_secret(f"# cl\u00e9\n{OLD}\n".encode())


def test_a_long_password_with_commas_is_one_secret():
    password = f"{NEW[:20]}!{NEW[20:]},{OLD[:20]}?,{OLD[20:40]}!{OLD[40:]}"
    assert parse_secrets("secret", [password]) == [password.encode()]


@pytest.mark.parametrize(
    "value",
    [
        "/srv/k8s/shop-eu2/v3/b81c0d/rapid_2031/token9",
        "arn:aws:secretsmanager:eu-west-2:730194826455:secret:shop-Xq81Lz",
        '"op://3xk7q2vd9/4mz8w1hb6t/credential5"',
        f"{OLD},vault:kv9/data/x81Lz-shop/7q2vd#4mz8w1hb6t",
        "${RAPID_SECRET}",
    ],
)
def test_a_reference_is_no_secret(tmp_path, value):
    (path := tmp_path / "secret").write_text(value)
    for create in (lambda: TLS.from_secret(value), lambda: TLS.from_secret_file(path)):
        with pytest.raises(TLSError, match="unresolved reference") as caught:
            create()
        assert value[3:14] not in str(caught.value)


def test_no_dictionary_shows_the_key():
    tls = TLS.from_secret(OLD)
    assert "PRIVATE KEY" not in repr([tls, asdict(tls), astuple(tls), load(tls)])


@pytest.mark.parametrize("warnings", [[], [("the secret looks like joined words",)]])
def test_pickles_with_and_without_warnings_load(warnings):
    material = Material.__new__(Material)
    material.__setstate__([b"ca", b"certificate", b"key", frozenset(), (), *warnings])
    assert (material.key, material.stale_at) == (b"key", float("inf"))


@pytest.mark.skipif(shutil.which("openssl") is None, reason="no openssl")
def test_a_strict_verifier_accepts_the_certificates(tmp_path):
    (ca := tmp_path / "ca").write_bytes(load(TLS.from_secret(NEW, OLD)).ca)
    (member := tmp_path / "member").write_bytes(load(TLS.from_secret(OLD)).certificate)
    assert run_command("openssl", "verify", "-x509_strict", "-CAfile", str(ca), str(member)).returncode == 0


@pytest.mark.parametrize("client", [False, True])
async def test_the_error_of_a_join_with_a_wrong_secret_begins_with_that_cause(client):
    async with Cluster("127.0.0.1:0", tls=TLS.from_secret(OLD)) as seed:
        options = {"tls": TLS.from_secret(NEW), "settings": Settings.local(join_timeout=3)}
        seeds = [f"127.0.0.1:{free_port()}", seed.endpoint]
        with pytest.raises(JoinError) as raised:
            await Cluster("127.0.0.1:0", seeds=seeds, client=client, **options).start()
    assert "the secrets differ" in str(raised.value).partition(";")[0]
