"""The installed gRPC decides on an unusual chain, wherever ``TLS()`` is called."""

from __future__ import annotations

import subprocess
import sys
from collections import Counter

import pytest
from cryptography import x509
from structlog.testing import capture_logs

import rapid
from rapid._member.transport import algorithms, certificates, trial
from rapid._member.transport.credentials import Credentials
from rapid.testing import virtual
from tests.member.transport.tls import test_bundles as pki
from tests.member.transport.tls.test_algorithms import rsa_key
from tests.real.platforms.isolation import unshare
from tests.support.processes import run_command

DOUBTED = "gRPC may reject the certificates"
PROGRAM = """
import sys
import rapid
from rapid._member.transport import algorithms

algorithms.MEMBER_KEYS = ()
def load():
    return rapid.TLS(ca=sys.argv[1], certificate=sys.argv[2], key=sys.argv[3])
"""


@pytest.fixture(autouse=True)
def _new_process(monkeypatch):
    monkeypatch.setattr(certificates, "_accepted", {()})
    trial.ask_grpc.cache_clear()


@pytest.fixture
def files(tmp_path):
    return pki.write_files(tmp_path, pki.root(), pki.member())


def doubt_every_key(monkeypatch):
    """Make the rules as wrong as they are for a gRPC with another TLS library."""
    monkeypatch.setattr(algorithms, "MEMBER_KEYS", ())


def test_an_ordinary_chain_needs_no_handshake_of_grpc(files):
    rapid.TLS(**files)
    assert trial.ask_grpc.cache_info().misses == 0


@pytest.mark.parametrize("name", [pki.ADDRESS, pki.NAME])
def test_a_chain_that_works_is_accepted_and_its_renewal_is_not_tried(tmp_path, monkeypatch, name):
    doubt_every_key(monkeypatch)
    with capture_logs() as logs:
        tls = rapid.TLS(**pki.write_files(tmp_path, pki.root(), pki.member(names=[name])))
    credentials = Credentials(tls, stats := Counter())
    pki.write_files(tmp_path, pki.root(), pki.member(names=[name]))
    credentials.channel()
    assert (logs, stats, trial.ask_grpc.cache_info().misses) == ([], {"certificates_reloaded": 1}, 1)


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


def test_without_an_answer_a_reload_keeps_the_files_in_use(tmp_path, files, monkeypatch):
    credentials = Credentials(rapid.TLS(**files), stats := Counter())
    monkeypatch.setattr(trial, "find_python", lambda: "/no/python")
    pki.write_files(tmp_path, pki.root(pki.ON_ADDRESSES), pki.member())
    credentials.channel()
    credentials.channel()
    assert (stats, trial.ask_grpc.cache_info().misses) == ({"certificates_rejected": 1}, 1)
    assert "name constraints" in credentials.rejection


@virtual
async def test_grpc_is_asked_from_virtual_time(network, files, monkeypatch):
    doubt_every_key(monkeypatch)
    with capture_logs() as logs:
        rapid.TLS(**files)
    assert (logs, trial.ask_grpc.cache_info().misses) == ([], 1)


def test_the_caller_does_not_even_import_grpc_so_it_may_fork(files):
    program = PROGRAM + "load(); print('grpc' in sys.modules)"
    done = run_command(sys.executable, "-c", program, *map(str, files.values()))
    assert (done.stdout.strip(), done.stderr) == ("False", "")


@pytest.mark.linux
def test_a_sandbox_without_loopback_refuses_nothing(files):
    try:
        run_command(*unshare("-n", "true"))
    except (OSError, subprocess.CalledProcessError):
        pytest.skip("needs unshare and user namespaces")
    done = run_command(*unshare("-n", sys.executable, "-c", PROGRAM + "load()"), *map(str, files.values()))
    assert DOUBTED in done.stderr
    assert "OSError" in done.stderr
