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


LOCKING_PROGRAM = """
import sys, rapid
with (
    rapid.blocking.Cluster("127.0.0.1:0", settings=rapid.Settings.local()) as cluster,
    rapid.blocking.locks(cluster) as locks,
    locks.hold("a"),
):
    print(cluster.endpoint, flush=True)
    sys.stdin.read()
"""


def test_an_old_voter_stays_the_lock_server_of_new_members_without_a_vote(last_release):
    options = {"cwd": last_release, "stdin": -1, "stdout": -1, "text": True}
    with started(sys.executable, "-c", LOCKING_PROGRAM, **options) as voter:
        seed = voter.stdout.readline().strip()
        with (
            rapid.blocking.Cluster("127.0.0.1:0", seeds=[seed], votes=False, settings=SETTINGS) as job,
            rapid.blocking.locks(job) as locks,
            locks.hold("b", timeout=60),
            locks.try_hold("a") as held,
        ):
            assert held is None
            assert [str(one.endpoint) for one in job.view.offering("singleton", "rapid.locks:")] == [seed]
