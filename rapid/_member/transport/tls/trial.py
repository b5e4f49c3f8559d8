"""Tests whether the installed gRPC accepts a certificate chain. PyPI's builds use BoringSSL, others OpenSSL.

The handshake runs in a child process. The caller may fork later, be patched by gevent, or be one of gRPC's
own threads, and none of these could start and stop a server of gRPC safely.
"""

import pickle
import sys
from contextvars import Context

from rapid._base.concurrency.green import find_subprocess
from rapid._base.system.processes import find_python
from rapid._member.transport.handshake import is_misnamed

TIMEOUT = 20.0
"""Seconds that the child process may take. gRPC's own timeout is longer, so slowness is not a rejection."""

_PROGRAM = """
import os, pickle, socket, sys
sys.path[:], (ca, certificate, key) = pickle.load(sys.stdin.buffer)
import grpc
with socket.create_server(("127.0.0.1", 0)) as plain:  # without loopback, a failure would mean nothing
    socket.create_connection(plain.getsockname()).close()
server, options = grpc.server(None), [("grpc.enable_http_proxy", 0), ("grpc.min_reconnect_backoff_ms", 60000)]
try:
    port = server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([(key, certificate)]))
    server.start()
    channel = grpc.secure_channel(f"127.0.0.1:{port}", grpc.ssl_channel_credentials(ca), options)
    channel.unary_unary("/No/Method")(b"")
except (RuntimeError, grpc.RpcError) as error:
    print(ascii(error), flush=True)
os._exit(0)
"""


def ask_grpc(contents: tuple[bytes, bytes, bytes]) -> bool | str:
    """Try a gRPC handshake with this authority, certificate and key in a subprocess.

    Return whether gRPC accepts the certificate chain, or the reason why the test could not run.
    """
    subprocess, request = find_subprocess(), pickle.dumps(([str(entry) for entry in sys.path], contents))
    command = [find_python(), "-P", "-S", "-c", _PROGRAM]
    try:
        # a new context leaves virtual time, which refuses processes
        done = Context().run(subprocess.run, command, input=request, capture_output=True, timeout=TIMEOUT)
    except subprocess.TimeoutExpired:
        return f"no result within {TIMEOUT:g} s"
    except OSError as error:
        return str(error)
    if not (outcome := done.stdout.decode()):
        return str(done.stderr.decode(errors="replace").strip().rpartition("\n")[2] or "its process died")
    # gRPC compares the name only after it has verified the chain
    return "UNIMPLEMENTED" in outcome or is_misnamed(outcome)
