"""A member names the options that its process of uWSGI lacks. ``make hosts`` has the real server."""

import os
import sys
from types import SimpleNamespace

import pytest

from rapid.testing import VirtualNetwork

HERE, OTHER, NONE = "this process", "another process", "no process"


@pytest.mark.parametrize(
    ("master", "worker", "processes", "has_threads", "named"),
    [
        (HERE, 0, 1, True, ["lazy-apps"]),
        (NONE, 0, 4, True, ["lazy-apps"]),
        (OTHER, 2, 4, False, ["enable-threads"]),
        (HERE, 0, 4, False, ["lazy-apps", "enable-threads"]),
        (OTHER, 2, 4, True, []),
        (OTHER, 0, 4, True, []),  # a mule, or the spooler
        (NONE, 0, 1, True, []),
    ],
)
def test_the_missing_options_are_named_at_the_start(
    monkeypatch, master, worker, processes, has_threads, named
):
    pid = {HERE: os.getpid(), OTHER: os.getpid() + 1, NONE: 0}[master]
    uwsgi = SimpleNamespace(
        masterpid=lambda: pid, worker_id=lambda: worker, numproc=processes, has_threads=has_threads
    )
    monkeypatch.setitem(sys.modules, "uwsgi", uwsgi)

    async def main(network):
        member = await network.add()
        logged = " ".join(entry.fields["reason"] for entry in network.events if "uWSGI" in entry.event)
        assert [option for option in ("lazy-apps", "enable-threads") if option in logged] == named
        assert (member.status.reason or "") == logged

    VirtualNetwork().run(main)
