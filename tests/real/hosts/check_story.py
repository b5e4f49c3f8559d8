"""A member works under each host, and leaves the process as it has found it."""

import socket
from contextlib import suppress

import pytest

from rapid import ViewChange, blocking
from tests.support.ports import free_port
from tests.support.waiting import WITHIN, wait_until

PATCHERS = "gevent gevent_with_threads eventlet uvloop freezegun time_machine sentry ipykernel"
PROGRAMS = {
    **{name: f"python -m under {name}" for name in PATCHERS.split()},
    "coverage": "coverage run -m under tell",
    "debugpy": "python -m debugpy --listen {address} -m under tell",
}
SERVERS = {
    "flask": "flask --app flask_site run --debug --port {port}",
    "django": "django-admin runserver --settings django_site {address}",
    "uwsgi": "pyuwsgi --master --http-socket {address} --module flask_site:app",
    "gunicorn_gevent": "gunicorn -k gevent -b {address} flask_site:app",
    "gunicorn_gevent_preloaded": "gunicorn -k gevent --preload -b {address} flask_site:app",
}


def connect(port):
    with suppress(ConnectionRefusedError):
        return socket.create_connection(("127.0.0.1", port), 4 * WITHIN)


@pytest.mark.timeout(300)
@pytest.mark.parametrize("name", PROGRAMS | SERVERS)
def test_the_story(name, start, tmp_path):
    with blocking.Cluster("127.0.0.1:0") as seed:
        peer = start(f"python -m peer {seed.endpoint}")
        changes, port = seed.changes(WITHIN), free_port()
        command = (PROGRAMS | SERVERS)[name].format(port=port, address=f"127.0.0.1:{port}")
        host = start(command, SEED=str(seed.endpoint), PEER=str(peer.pid))
        if name in SERVERS:
            with wait_until(lambda: connect(port), lambda: host.log, every=0.1) as connection:
                connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
                assert b" 200 " in connection.recv(100), host.log
        else:
            assert host.wait(4 * WITHIN) == 0, host.log
        assert (told := (tmp_path / "told").read_text()) == "ok", told + host.log
        assert "Traceback" not in host.log, host.log
        left = (one.left for change in changes if isinstance(change, ViewChange) for one in change.removed)
        assert [next(left), next(left)] == [False, True]
