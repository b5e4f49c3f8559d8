"""A secret gives the same authority in every release, and its derivation leaves no thread."""

import pytest
from cryptography import x509

from tests.support.processes import run_python

SECRET = "9f3c71e08ab4d25c6e1f70b39a48cd52e7061bf9843a5dc2079e6b1f48d3a5c0"
NAME = "CN=rapid bf0a3a85cff72ff717d6aa16a7a99814"


FIRST_USE = f"""
import sys, threading, rapid
{{}}
tls = rapid.TLS.from_secret({SECRET!r})
assert threading.active_count() == 1 and "grpc" not in sys.modules
print(tls.material.ca.decode())
"""
NO_THREADS = "def refuse(_): raise RuntimeError\nthreading.Thread.start = refuse"


@pytest.mark.parametrize("setup", ["", NO_THREADS], ids=["threads", "none"])
def test_the_derivation_leaves_no_thread_and_needs_none(setup):
    authority = run_python("-c", FIRST_USE.format(setup)).stdout
    assert x509.load_pem_x509_certificate(authority.encode()).subject.rfc4514_string() == NAME
