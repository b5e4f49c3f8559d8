"""Write each format that this release stores, into the folder that the argument names.

    python -m tests.release.write_stored FOLDER

``stored.json`` gets the contents as this release reads them.
"""

import asyncio
import hashlib
import json
import os
import shutil
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import AsyncExitStack, closing
from pathlib import Path
from unittest import mock

import rapid
import rapid.discovery
from rapid._features.scheduling.context import read_clock
from rapid._member.runtime.state_file import StateFile
from rapid._member.ticks.rules import SECOND
from rapid.declarative import Placed, Placement, placed_shards
from rapid.integrations.asgi.identity import claim

SCHEMA = """
CREATE TABLE members (member TEXT PRIMARY KEY, capacity INTEGER);
CREATE TABLE shards (
    shard TEXT PRIMARY KEY, load INTEGER NOT NULL, controllable__member TEXT REFERENCES members (member)
);
INSERT INTO shards VALUES ('s1', 10, NULL), ('s2', 10, NULL), ('s3', 20, NULL), ('s4', 20, NULL);
"""
POLICY = """
CREATE CONSTRAINT capacity AS
SELECT * FROM shards JOIN members ON shards.controllable__member = members.member
GROUP BY members.member
CHECK sum(shards.load) <= members.capacity;

CREATE CONSTRAINT fewest_moves AS
SELECT * FROM shards WHERE controllable__member = previous(controllable__member) MAXIMIZE count(*);
"""
WORK_ADDRESS = f"127.0.0.1:{27400 + int(rapid.__version__.split('.')[1])}"
"""A member resumes only at the address in its state file. Each release has its own port, below the
ephemeral ones, so that their tests can run at once."""
PERIOD = 3
MACHINE = "the recorded machine"
"""Replaces the kernel's boot id in the files of a directory."""
SCRIPT = """
from benchmarks.output import Result, record
record([
    Result("calls", "rapid", 2, {"median_ms": 1.25, "count": 4321}, variant="small"),
    Result("calls", "rapid", 2, {}, variant="large", problem="no answer"),
])
"""
"""Stores runs as the scripts in ``benchmarks/`` do. The figures are examples."""


def describe_view(view):
    members = [[str(m.endpoint), str(m.node_id), m.votes, dict(m.metadata)] for m in view.members]
    return {"cluster_id": view.cluster_id, "version": view.version, "digest": view.digest, "members": members}


def describe_state(state):
    """Return every field of a saved state as JSON."""

    def member(m):
        metadata = {key: _abbreviate(text) for key, text in m.metadata.items()}
        return [str(m.endpoint), str(m.node_id), m.votes, metadata]

    configuration = state.configuration
    values = [[one.name, one.revision, one.data.hex()] for one in getattr(configuration, "values", ())]
    return {
        "member": member(state.member),
        "cluster_id": str(configuration.cluster_id),
        "version": configuration.version,
        "k": configuration.k,
        "members": sorted(map(member, configuration.members)),
        "predecessors": [str(each) for each in state.predecessors],
        "promised": list(state.promised),
        "voted": [list(state.voted[0]), str(state.voted[1])],
        "proposal": state.proposal and str(state.proposal.digest),
        # the files of the releases before 0.3.0 are described without these
        "digest": str(configuration.digest),
        "seats": list(map(member, configuration.seats)),
        "arguments": state.arguments and member(state.arguments),
        "preferred": state.preferred and member(state.preferred),
        "recent": state.recent,
    } | ({"values": values} if values else {})


def _abbreviate(text):
    return (
        text if len(text) < 4096 else f"{len(text)} characters, {hashlib.sha256(text.encode()).hexdigest()}"
    )


async def write_cluster(folder):
    """Run three durable voters and a worker. Place shards for two views, and keep one voter's file."""
    states = []
    save = StateFile.save

    def record(self, state):
        save(self, state)
        if self.path.name == "0" and state is not None:
            states.append(state)

    StateFile.save = record
    with (
        tempfile.TemporaryDirectory() as scratch,
        closing(sqlite3.connect(folder / "placement.sqlite")) as db,
    ):
        db.isolation_level = None
        db.executescript(SCHEMA)
        placement = Placement(db, POLICY, columns={"capacity": 30}, deadline=30)
        async with AsyncExitStack() as stack:
            clusters = []
            for number in range(4):
                cluster = rapid.Cluster(
                    "127.0.0.1:0",
                    seeds=[each.endpoint for each in clusters[:1]],
                    settings=rapid.Settings.local(),
                    cluster_name="orders",
                    metadata={"zone": f"zone-{number}", "note": "größer"},
                    votes=number < 3,
                    state=Path(scratch, str(number)) if number < 3 else None,
                )
                clusters.append(await stack.enter_async_context(cluster))
            first = clusters[0]
            views = [await first.wait_for(size=4)]
            token = rapid.FencingToken(views[0].cluster_id, views[0].version)
            placement.place(token, views[0])
            # nothing fits on this member any more
            (busy,) = db.execute("SELECT controllable__member FROM shards WHERE shard = 's3'").fetchone()
            (owner,) = (each for each in clusters if str(each.endpoint) == busy)
            views.append(await owner.update(metadata={"capacity": "0"}))
            placement.place(token, views[1])
            await first.wait_for(predicate=lambda view: view.version >= views[1].version)
            shutil.copy(Path(scratch, "0"), folder / "state.sqlite")
            at_rest, voting = states[-1], [state for state in states if state.proposal is not None][-1]
        # the same member between its vote and the decision
        with closing(StateFile(folder / "state-voting.sqlite", "orders")) as file:
            file.save(voting)
    placed = Placed(str(folder / "placement.sqlite"), "shards")
    return {
        "state.sqlite": describe_state(at_rest),
        "state-voting.sqlite": describe_state(voting),
        "state view": describe_view(views[1]),
        "placement.sqlite": [{"view": describe_view(view), "owners": await placed(view)} for view in views],
    }


async def write_work(folder):
    """Keep the state file of a sole voter that has run a schedule and published a plan."""
    ticks = asyncio.Queue()

    async def report(tick, token):
        ticks.put_nowait(tick)

    def read_earlier_clock():
        # the record must lie in the past on every machine that opens it
        return read_clock() - 3 * 365 * 86400 * SECOND

    with (
        tempfile.TemporaryDirectory() as scratch,
        mock.patch("rapid._features.scheduling.context.read_clock", read_earlier_clock),
    ):
        with closing(sqlite3.connect(f"{scratch}/shards.sqlite")) as db:
            db.executescript(SCHEMA)
        rules = {"database": f"{scratch}/shards.sqlite", "policy": POLICY, "columns": {"capacity": 60}}
        cluster = rapid.Cluster(WORK_ADDRESS, settings=rapid.Settings.local(), state=f"{scratch}/state")
        async with (
            cluster,
            placed_shards(
                cluster, lambda *_: asyncio.Event().wait(), deadline=30, **{"name": "", **rules}
            ) as block,
        ):
            while len(block.running) < 4:  # noqa: ASYNC110 (no event tells of it)
                await asyncio.sleep(0.05)
            async with rapid.schedule(cluster, report, name="report", every=PERIOD):
                tick = await ticks.get()
                shutil.copy(f"{scratch}/state", folder / "state-work.sqlite")
            shards = sorted(block.running)
        with closing(StateFile(shutil.copy(folder / "state-work.sqlite", scratch))) as file:
            state = file.load(rapid.Endpoint.parse(WORK_ADDRESS), cluster.settings.k)
    return {"state-work.sqlite": describe_state(state), "work": {"tick": tick.isoformat(), "shards": shards}}


async def write_seat(folder):
    """Keep the state file of a voter beside a stopped one, with more offers than its metadata could hold."""
    names = [os.urandom(100).hex() for _ in range(150)]  # offers are compressed
    with tempfile.TemporaryDirectory() as scratch:
        async with AsyncExitStack() as stack:
            clusters = []
            for number in range(3):
                options = {"cluster_name": "orders", "state": Path(scratch, str(number))}
                seeds = [each.endpoint for each in clusters[:1]]
                cluster = rapid.Cluster(
                    "127.0.0.1:0", seeds=seeds, settings=rapid.Settings.local(), **options
                )
                clusters.append(await stack.enter_async_context(cluster))
            first = clusters[0]
            await first.update(metadata={"role": "updated"})
            await clusters[2].close()
            await first.wait_for(predicate=lambda view: view.size == 2)
            for name in names:
                block = rapid.singleton(first, lambda _: asyncio.Event().wait(), name=name, exclusive=True)
                await stack.enter_async_context(block)
            await first.wait_for(
                predicate=lambda view: len(view.offers.get(first.endpoint, ())) == len(names)
            )
            shutil.copy(Path(scratch, "0"), folder / "state-seat.sqlite")
        with closing(StateFile(shutil.copy(folder / "state-seat.sqlite", scratch), "orders")) as file:
            return {"state-seat.sqlite": describe_state(file.load(first.endpoint, first.settings.k))}


async def write_directory(folder):
    """Keep the files with which two voters, a worker and a member of another cluster have registered."""
    with (
        tempfile.TemporaryDirectory() as scratch,
        mock.patch("rapid._member.seeding.directory.find_machine", return_value=MACHINE),
    ):
        async with AsyncExitStack() as stack:
            members = []
            for name, votes in (("orders", True), ("orders", True), ("orders", False), ("größer", True)):
                options = {"settings": rapid.Settings.local(), "cluster_name": name, "votes": votes}
                cluster = rapid.Cluster("127.0.0.1:0", seeds=rapid.discovery.directory(scratch), **options)
                await stack.enter_async_context(cluster)
                members.append([str(cluster.endpoint), str(cluster.node_id), votes, name])
            shutil.copytree(scratch, folder / "directory")
    return {"directory": members}


async def write_evidence(folder):
    """Keep a directory with an application's claim, and the mark of a member whose work may outlive it."""
    has_read = asyncio.Event()

    async def work(token):
        assert cluster.lease.expires_at
        has_read.set()
        await asyncio.Event().wait()

    with (
        tempfile.TemporaryDirectory() as scratch,
        mock.patch("rapid._member.seeding.directory.find_machine", return_value=MACHINE),
    ):
        cluster = rapid.Cluster(
            "127.0.0.1:0", seeds=rapid.discovery.directory(scratch), cluster_name="orders"
        )
        async with (
            cluster,
            rapid.singleton(cluster, work, name="", exclusive=True),
            AsyncExitStack() as stack,
        ):
            await claim(stack, cluster, "http", ["shop /carts/{}"])
            await asyncio.wait_for(has_read.wait(), 30)
            shutil.copytree(scratch, folder / "evidence")
            return {"evidence": {"node_id": str(cluster.node_id), "marks": ["shop /carts/{}"]}}


def write_results(folder):
    """Run the smallest benchmark, and keep its file and the text of its report."""
    file, root = folder / "results.sqlite", Path(rapid.__file__).parents[1]
    bench = [sys.executable, "-m", "rapid", "bench"]
    layout, sweep = "--members-per-process 2 --slow 2 --kill 2", "--vary gossip_interval=20ms,80ms --limit 90"
    sessions = [
        "run bootstrap crash --nodes 4 --runs 1 --peers rapid --settle 0.2 --window 1",
        f"run crash --nodes 7 --runs 1 --peers rapid-embedded --settle 1 --window 1 {layout}",
        f"run bootstrap --nodes 3 --runs 1 --peers rapid-embedded --settle 0.2 {sweep}",
        "run bootstrap --nodes 4 --runs 1 --peers rapid --settle 0.2",  # gets the next seed
    ]
    for number, options in enumerate(sessions, 1):
        subprocess.run([*bench, *options.split(), "--db", file], cwd=root, check=True)
        with closing(sqlite3.connect(file)) as db, db:
            db.execute("UPDATE sessions SET command = ? WHERE id = ?", (f"rapid bench {options}", number))
    variables = os.environ | {"RAPID_BENCH_DB": str(file)}
    subprocess.run([sys.executable, "-c", SCRIPT], cwd=root, env=variables, check=True)
    with closing(sqlite3.connect(file)) as db:
        db.execute("VACUUM")


if __name__ == "__main__":
    target, contents = Path(sys.argv[1]).absolute(), {}
    target.mkdir(exist_ok=True)
    for write in (write_cluster, write_work, write_seat, write_directory, write_evidence):
        contents |= asyncio.run(write(target))
    (target / "stored.json").write_text(json.dumps(contents, indent=1) + "\n")
    write_results(target)
