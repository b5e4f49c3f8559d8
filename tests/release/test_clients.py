"""Servers are upgraded first, so they serve the last release's clients, which join the view."""

import sys

import pytest

import rapid
from tests.support.processes import started

SETTINGS = rapid.Settings.local()
PROGRAM = """
import sys, rapid
options = {"seeds": sys.argv[1:], "client": len(sys.argv) > 1, "settings": rapid.Settings.local()}
with rapid.blocking.Cluster("127.0.0.1:0", **options) as cluster:
    if options["client"]:
        with rapid.blocking.locks(cluster) as locks, locks.hold("a"):
            pass
    print(cluster.endpoint, flush=True)
    for change in cluster.changes():
        if isinstance(change, rapid.Evicted):
            print("evicted", flush=True)
"""


def start(last_release, *seeds):
    return started(sys.executable, "-c", PROGRAM, *map(str, seeds), cwd=last_release, stdout=-1, text=True)


def test_an_old_client_joins_holds_a_lock_and_never_inherits_the_vote(last_release):
    with rapid.blocking.Cluster("127.0.0.1:0", settings=SETTINGS) as server, rapid.blocking.locks(server):
        seed = server.endpoint
        with start(last_release, seed) as client:
            address = client.stdout.readline().strip()
            assert server.view.member(address).client
            assert [one.endpoint for one in server.view.ring().members] == [server.endpoint]
            with pytest.raises(rapid.StateError, match="has to vote"):
                server.update(votes=False)
            with rapid.blocking.Cluster("127.0.0.1:0", seeds=[server.endpoint], settings=SETTINGS) as other:
                assert other.view.size == 3
            server.leave()
            assert client.stdout.readline() == "evicted\n"


async def test_a_new_client_of_an_old_server_is_told_to_upgrade_the_servers_first(last_release):
    with start(last_release) as server:
        seeds, settings = [server.stdout.readline().strip()], rapid.Settings.local(join_timeout=2)
        with pytest.raises(rapid.JoinError, match="upgrade the servers first"):
            await rapid.Cluster("127.0.0.1:0", seeds=seeds, client=True, settings=settings).start()
