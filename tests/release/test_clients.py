"""Clients and servers of the last release and of this one work together, in either direction."""

import sys

import rapid
from tests.support.processes import started

SETTINGS = rapid.Settings.local()
PROGRAM = """
import sys, rapid
options = {"seeds": sys.argv[1:], "client": len(sys.argv) > 1, "settings": rapid.Settings.local()}
with rapid.blocking.Cluster("127.0.0.1:0", **options) as cluster:
    for view in cluster.views():
        print(*sorted(map(str, view.endpoints)), flush=True)
"""


def start(last_release, *seeds):
    return started(sys.executable, "-c", PROGRAM, *map(str, seeds), cwd=last_release, stdout=-1, text=True)


def test_an_old_client_follows_the_views_of_a_new_server(last_release):
    with (
        rapid.blocking.Cluster("127.0.0.1:0", settings=SETTINGS) as server,
        start(last_release, server.endpoint) as client,
    ):
        assert client.stdout.readline().split() == [str(server.endpoint)]
        with rapid.blocking.Cluster("127.0.0.1:0", seeds=[server.endpoint], settings=SETTINGS) as other:
            assert client.stdout.readline().split() == sorted(map(str, other.view.endpoints))


async def test_a_new_client_follows_the_views_of_an_old_server(last_release):
    with start(last_release) as server:
        options = {"seeds": [server.stdout.readline().strip()], "settings": SETTINGS}
        async with (
            rapid.Cluster("127.0.0.1:0", client=True, **options) as client,
            rapid.Cluster("127.0.0.1:0", **options) as other,
        ):
            assert other.endpoint in await client.wait_for(size=2, timeout=60)
