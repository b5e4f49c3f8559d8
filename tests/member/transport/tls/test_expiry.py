"""A member warns before its certificate, or its authority's, expires."""

import time
from collections import Counter
from datetime import timedelta
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from rapid import TLS
from rapid._member.transport.tls import credentials as module
from rapid._member.transport.tls.credentials import DAY, EXPIRED, EXPIRING, Credentials
from rapid.cli.certificate_authority import CertificateAuthority, alternative_names
from tests.support.processes import run_python


def certify(directory, days):
    made = CertificateAuthority.found_in(directory).certify("::1", alternative_names(["::1"]), days)
    return TLS(ca=made.ca, certificate=made.certificate, key=made.key)


@pytest.fixture
def logged_after(monkeypatch):
    """Return a function that checks the credentials some days from now, and returns the log."""
    now = time.time()

    def check(credentials, days):
        clock = SimpleNamespace(time=lambda: now + days * DAY, strftime=time.strftime, gmtime=time.gmtime)
        monkeypatch.setattr(module, "time", clock)
        with capture_logs() as logs:
            credentials.check_expiry()
        return [(entry["event"], entry["certificate"]) for entry in logs]

    return check


@pytest.mark.parametrize(("life", "quiet", "due"), [(1, 0.6, 0.8), (90, 66, 68), (365, 334, 336)])
def test_warnings_begin_late_in_the_life_and_repeat_daily(tmp_path, logged_after, life, quiet, due):
    credentials = Credentials(tls := certify(tmp_path, life), stats := Counter())
    assert logged_after(credentials, quiet) == []
    assert logged_after(credentials, due) == [(EXPIRING, str(tls.certificate))]
    assert logged_after(credentials, due + 0.1) == []
    assert stats["certificates_expiring"] == 2
    assert len(logged_after(credentials, due + 1.1)) == 1
    assert logged_after(credentials, life + 2) == [(EXPIRED, str(tls.certificate))]


def test_a_renewal_ends_the_warnings_without_a_connection(tmp_path, logged_after):
    credentials = Credentials(certify(tmp_path, 10), stats := Counter())
    assert logged_after(credentials, 8)
    certify(tmp_path, 90)
    assert [event for event, _ in logged_after(credentials, 9.5)] == [module.RELOADED]
    assert stats["certificates_expiring"] == 1


def test_an_authority_that_expires_first_is_named(authority, logged_after):
    tls = TLS(**authority.issue(lasts=timedelta(days=20_000)))
    assert logged_after(Credentials(tls, Counter()), 0) == [(EXPIRING, str(authority.ca))]


MEMBER = """
import logging, sys, rapid, rapid.blocking
logging.basicConfig()
tls = rapid.TLS(ca=sys.argv[1], certificate=sys.argv[2], key=sys.argv[3])
with rapid.blocking.Cluster("127.0.0.1:0", tls=tls):
    pass
"""


def test_a_member_warns_at_its_start(authority):
    files = authority.issue(lasts=timedelta(hours=1))
    printed = run_python("-c", MEMBER, *map(str, files.values())).stderr
    assert f"{EXPIRING} certificate={files['certificate']} expires=20" in printed
