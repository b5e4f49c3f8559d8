"""The installed gRPC decides on an unusual chain, wherever ``TLS()`` is called."""

import asyncio
import subprocess
import sys
import threading
from collections import Counter
from unittest.mock import DEFAULT, Mock

import pytest
from cryptography import x509
from structlog.testing import capture_logs

import rapid
from rapid._member.transport.tls import algorithms, certificates, trial
from rapid._member.transport.tls.credentials import Credentials
from rapid.testing import virtual
from tests.member.transport.tls import test_bundles as pki
from tests.member.transport.tls.test_algorithms import rsa_key
from tests.real.platforms.isolation import unshare
from tests.support.processes import run_command
from tests.support.waiting import until, wait_until

DOUBTED = "gRPC may reject the certificates"
PROGRAM = """
import sys
import rapid
from rapid._member.transport.tls import algorithms

algorithms.MEMBER_KEYS = ()
def load():
    return rapid.TLS(ca=sys.argv[1], certificate=sys.argv[2], key=sys.argv[3])
"""


@pytest.fixture(autouse=True)
def trials(monkeypatch):
    """Forget earlier answers, as a new process would, and record each trial."""
    monkeypatch.setattr(certificates, "_answers", {})
    monkeypatch.setattr(certificates, "ask_grpc", spy := Mock(wraps=trial.ask_grpc))
    return spy


@pytest.fixture
def may_answer(trials):
    """Hold up each trial until this event is set."""
    release = threading.Event()
    trials.side_effect = lambda _: release.wait(60) and DEFAULT
    yield release
    release.set()


@pytest.fixture
def files(tmp_path):
    return pki.write_files(tmp_path, pki.root(), pki.member())


def doubt_every_key(monkeypatch):
    """Make the rules as wrong as they are for a gRPC with another TLS library."""
    monkeypatch.setattr(algorithms, "MEMBER_KEYS", ())


def test_an_ordinary_chain_needs_no_handshake_of_grpc(files, trials):
    rapid.TLS(**files)
    assert trials.call_count == 0


@pytest.mark.parametrize("name", [pki.ADDRESS, pki.NAME])
def test_a_chain_that_works_is_accepted_and_so_is_its_renewal(tmp_path, trials, monkeypatch, name):
    doubt_every_key(monkeypatch)
    with capture_logs() as logs:
        tls = rapid.TLS(**pki.write_files(tmp_path, pki.root(), pki.member(names=[name])))
    credentials = Credentials(tls, stats := Counter())
    pki.write_files(tmp_path, pki.root(), pki.member(names=[name]))
    credentials.channel()
    wait_until(lambda: stats)
    assert (logs, stats, trials.call_count) == ([], {"certificates_reloaded": 1}, 2)


def test_the_answer_for_one_chain_does_not_count_for_another(tmp_path):
    authority = pki.root(pki.ON_ADDRESSES)
    rapid.TLS(**pki.write_files(tmp_path, authority, pki.member(names=[pki.NAME])))
    with pytest.raises(rapid.TLSError, match="name constraints"):
        rapid.TLS(**pki.write_files(tmp_path, authority, pki.member()))


@pytest.mark.parametrize("mutual", [True, False])
def test_an_rsa_key_that_may_not_sign_is_named(tmp_path, monkeypatch, mutual):
    monkeypatch.setitem(pki.KEYS, "member", rsa_key())
    only_encipherment = x509.KeyUsage(*(number in (2, 3) for number in range(9)))
    files = pki.write_files(tmp_path, pki.root(), pki.member(only_encipherment))
    with pytest.raises(rapid.TLSError, match="digitalSignature") as raised:
        rapid.TLS(**files, mutual=mutual)
    assert str(files["certificate"]) in str(raised.value)


@pytest.mark.parametrize(
    ("name", "value", "reason"),
    [("find_python", lambda: "/no/python", "no handshake"), ("TIMEOUT", 0, "no result within")],
)
def test_without_an_answer_a_start_warns(files, monkeypatch, name, value, reason):
    doubt_every_key(monkeypatch)
    monkeypatch.setattr(trial, name, value)
    with capture_logs() as logs:
        Credentials(rapid.TLS(**files), Counter())
    assert [entry["event"] for entry in logs] == [DOUBTED]
    assert reason in logs[0]["reason"]
    assert str(files["certificate"]) in logs[0]["reason"]


def test_without_an_answer_a_reload_keeps_the_files_in_use(tmp_path, trials, files, monkeypatch):
    credentials = Credentials(rapid.TLS(**files), stats := Counter())
    monkeypatch.setattr(trial, "find_python", lambda: "/no/python")
    pki.write_files(tmp_path, pki.root(pki.ON_ADDRESSES), pki.member())
    credentials.channel()
    wait_until(lambda: stats)
    credentials.channel()
    assert (stats, trials.call_count) == ({"certificates_rejected": 1}, 1)
    assert "name constraints" in credentials.rejection


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_a_reload_uses_the_old_files_until_the_answer(
    tmp_path, monkeypatch, trials, may_answer, is_replaced
):
    def renew(folder=tmp_path):
        return pki.write_files(folder, pki.root(), pki.member())

    tls, usual = rapid.TLS(**renew()), algorithms.MEMBER_KEYS
    async with rapid.Cluster("127.0.0.1:0", tls=tls) as member:
        (folder := tmp_path / "other").mkdir()
        other = rapid.Cluster("127.0.0.1:0", tls=rapid.TLS(**renew(folder)), seeds=[member.endpoint])
        await other.bind()
        doubt_every_key(monkeypatch)
        renew()
        async with asyncio.timeout(30), other:
            await until(lambda: trials.called)  # its thread may be slower than the join
            assert (trials.call_count, member.stats.get("certificates_reloaded", 0)) == (1, 0)
            assert not member.stats.get("certificates_rejected")
            if is_replaced:  # the answer then concerns files that are gone
                monkeypatch.setattr(algorithms, "MEMBER_KEYS", usual)
                renew()
            may_answer.set()
            await until(lambda: member.stats.get("certificates_reloaded") == 1)  # without a new connection


async def test_a_trial_at_a_start_does_not_hold_up_another_member(files, monkeypatch, trials, may_answer):
    late = rapid.Cluster("127.0.0.1:0", tls=rapid.TLS(**files))
    doubt_every_key(monkeypatch)
    async with rapid.Cluster("127.0.0.1:0") as member, asyncio.timeout(30):
        starting = asyncio.create_task(late.start())
        await until(lambda: trials.called)
        await member.update(metadata={"a": "b"})
        may_answer.set()
        await starting
        await late.close()


@pytest.mark.linux
def test_a_frozen_application_is_not_started_for_a_trial(tmp_path, files, monkeypatch):
    (application := tmp_path / "python-service").write_text('#!/bin/sh\ntouch "$0.ran"\n')
    application.chmod(0o700)
    for name, value in {"frozen": True, "executable": str(application), "exec_prefix": str(tmp_path)}.items():
        monkeypatch.setattr(sys, name, value, raising=False)
    doubt_every_key(monkeypatch)
    with capture_logs() as logs:
        rapid.TLS(**files)
    assert ([entry["event"] for entry in logs], list(tmp_path.glob("*.ran"))) == ([DOUBTED], [])


@virtual
async def test_grpc_is_asked_from_virtual_time(network, trials, files, monkeypatch):
    doubt_every_key(monkeypatch)
    with capture_logs() as logs:
        rapid.TLS(**files)
    assert (logs, trials.call_count) == ([], 1)


def test_the_caller_does_not_even_import_grpc_so_it_may_fork(files):
    program = PROGRAM + "load(); print('grpc' in sys.modules)"
    done = run_command(sys.executable, "-c", program, *map(str, files.values()))
    assert (done.stdout.strip(), done.stderr) == ("False", "")


@pytest.mark.linux
def test_a_sandbox_without_loopback_refuses_nothing(files):
    try:
        run_command(*unshare("-n", "true"))
    except OSError, subprocess.CalledProcessError:
        pytest.skip("needs unshare and user namespaces")
    done = run_command(*unshare("-n", sys.executable, "-c", PROGRAM + "load()"), *map(str, files.values()))
    assert DOUBTED in done.stderr
    assert "OSError" in done.stderr
