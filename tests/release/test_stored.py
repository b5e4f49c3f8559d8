"""What a release stored opens, whole. ``write_stored.py`` had the releases write these files."""

import asyncio
import json
import re
import shutil
import sqlite3
import sys
from contextlib import ExitStack, closing
from dataclasses import replace
from datetime import datetime
from pathlib import Path

import pytest

import rapid
import rapid.discovery
from rapid import cli
from rapid._member.runtime.state_file import StateFile
from rapid._member.seeding.directory import Claim, Registration
from rapid._member.seeding.directory_proofs import DirectoryProofs
from rapid._member.ticks.record import Progress
from rapid._tools.bench.store import Store
from rapid.declarative import Placed, Placement, placed_shards
from rapid.declarative.errors import Superseded
from tests.support.waiting import until

from .records import RECORDED, find_records
from .write_stored import MACHINE, PERIOD, POLICY, describe_state

STORED = {release: json.loads(file.read_text()) for release, file in find_records("stored.json").items()}
each_release = pytest.mark.parametrize("release", STORED)


def each_release_with(name):
    return pytest.mark.parametrize("release", [release for release in STORED if name in STORED[release]])


def copied(name, folder, release):
    return Path(shutil.copy(RECORDED / release / name, folder))


def rows(file):
    """Return each row of each table as a dictionary."""
    with closing(sqlite3.connect(file)) as db:
        db.row_factory = sqlite3.Row
        tables = [name for (name,) in db.execute("SELECT name FROM sqlite_master WHERE type = 'table'")]
        return {name: [dict(row) for row in db.execute(f"SELECT * FROM {name}")] for name in tables}


def assert_kept(before, after):
    """Tables and columns may have been added, but no value may differ."""
    for table, old in before.items():
        assert len(after[table]) == len(old), table
        assert [{key: now[key] for key in row} for row, now in zip(old, after[table], strict=True)] == old


def as_view(described):
    members = tuple(
        rapid.Member(rapid.Endpoint.parse(endpoint), rapid.NodeId(bytes.fromhex(node_id)), metadata, votes)
        for endpoint, node_id, votes, metadata in described["members"]
    )
    return rapid.View(described["cluster_id"], described["version"], described["digest"], members)


@pytest.mark.parametrize(
    ("release", "name"),
    [(release, name) for release in STORED for name in STORED[release] if re.match(r"state.*\.", name)],
)
def test_a_state_file_opens_and_can_be_saved_again(release, name, tmp_path):
    path, expected = copied(name, tmp_path, release), STORED[release][name]
    for _ in range(2):
        with closing(StateFile(path, "" if name == "state-work.sqlite" else "orders")) as file:
            state = file.load(rapid.Endpoint.parse(expected["member"][0]), expected["k"])
            assert describe_state(state).items() >= expected.items()
            file.save(state)
    if name == "state.sqlite":
        assert str(state.configuration.digest) == STORED[release]["state view"]["digest"]
    elif name == "state-voting.sqlite":
        assert state.proposal.digest == state.voted[1]


@each_release_with("work")
async def test_a_voter_resumes_the_schedule_and_the_plan_in_its_state_file(release, tmp_path):
    path, stored = copied("state-work.sqlite", tmp_path, release), STORED[release]
    address = stored["state-work.sqlite"]["member"][0]
    started, ticks = asyncio.Queue(), asyncio.Queue()

    async def work(shard, token):
        started.put_nowait(shard)
        await asyncio.Event().wait()

    async def report(tick, token):
        ticks.put_nowait(tick)

    async with (
        rapid.Cluster(address, settings=rapid.Settings.local(), state=path) as cluster,
        # without a database, only the stored plan can name the shards
        placed_shards(cluster, work, name=""),
        rapid.schedule(cluster, report, name="report", every=PERIOD, max_lateness=PERIOD),
        asyncio.timeout(60),
    ):
        assert cluster.view.cluster_id == stored["state-work.sqlite"]["cluster_id"]
        assert sorted([await started.get() for _ in stored["work"]["shards"]]) == stored["work"]["shards"]
        tick = await ticks.get()
        # each tick since the stored one is accounted for
        missed = (tick - datetime.fromisoformat(stored["work"]["tick"])).total_seconds() / PERIOD - 1
        await until(lambda: cluster.stats["ticks_missed"] >= missed)
        assert cluster.stats["ticks_missed"] - missed < 60


@each_release_with("work")
def test_each_field_of_a_schedule_record_is_read(release):
    values = {name: bytes.fromhex(data) for name, _, data in STORED[release]["state-work.sqlite"]["values"]}
    written = json.loads(values["schedule/report"])
    assert json.loads(Progress.decode(values["schedule/report"]).encode()).items() >= written.items()


@each_release_with("directory")
@pytest.mark.skipif(sys.platform == "win32", reason="a directory needs flock")
async def test_the_files_of_a_directory_tell_who_is_a_seed_and_who_has_ended(release, tmp_path, monkeypatch):
    import fcntl

    monkeypatch.setattr("rapid._member.seeding.directory.find_machine", lambda: MACHINE)
    path = shutil.copytree(RECORDED / release / "directory", tmp_path / "seeds")
    members = STORED[release]["directory"]
    with ExitStack() as stack:
        readers = {name: stack.enter_context(closing(Registration(path, name))) for *_, name in members}
        with ExitStack() as alive:
            for file in path.iterdir():
                fcntl.flock(alive.enter_context(file.open()), fcntl.LOCK_EX)
            voters = [(endpoint, name) for endpoint, _, votes, name in members if votes]
            assert list(map(str, await rapid.discovery.directory(path)())) == [each for each, _ in voters]
            for name, reader in readers.items():
                assert list(map(str, await reader())) == [each for each, theirs in voters if theirs == name]
                assert not reader.ended
        assert await readers["orders"]() == []
        assert set(map(str, readers["orders"].ended)) == {node_id for _, node_id, *_ in members}
        # only format 2 says that the work ends with the process
        for _, node_id, *_ in members:
            assert readers["orders"].has_stopped_work(rapid.NodeId.parse(node_id)) is (release != "0.3.0")


@each_release_with("evidence")
@pytest.mark.skipif(sys.platform == "win32", reason="a directory needs flock")
def test_a_claim_and_the_mark_of_lasting_work_are_read(release, tmp_path, monkeypatch):
    import fcntl

    monkeypatch.setattr("rapid._member.seeding.directory.find_machine", lambda: MACHINE)
    path = shutil.copytree(RECORDED / release / "evidence", tmp_path / "seeds")
    stored = STORED[release]["evidence"]
    with next(path.glob("*.claim")).open() as file, closing(Claim(path, "orders")) as claim:
        fcntl.flock(file, fcntl.LOCK_EX)
        assert [one["marks"] for one in claim.make() if one.get("block") == "http"] == [stored["marks"]]
    with closing(Registration(path, "orders")) as reader:
        assert not reader.has_stopped_work(node_id := rapid.NodeId.parse(stored["node_id"]))
        assert node_id in reader.ended
        assert DirectoryProofs(reader, path, "orders")._has_mark()
        assert not DirectoryProofs(reader, path, "another")._has_mark()


@each_release
async def test_placement_tables_answer_for_each_view(release, tmp_path):
    path = copied("placement.sqlite", tmp_path, release)
    for placed in STORED[release]["placement.sqlite"]:
        assert await Placed(str(path), "shards")(as_view(placed["view"])) == placed["owners"]


@each_release
async def test_a_leader_continues_placement_tables(release, tmp_path):
    path = copied("placement.sqlite", tmp_path, release)
    before = rows(path)
    first, last = (as_view(placed["view"]) for placed in STORED[release]["placement.sqlite"])
    with closing(sqlite3.connect(path, isolation_level=None)) as db:
        placement = Placement(db, POLICY, columns={"capacity": 30}, deadline=60)
        assert_kept(before, rows(path))
        with pytest.raises(Superseded):
            placement.place(rapid.FencingToken(first.cluster_id, first.version - 1), last)
        assert placement.place(first.token, last) is None
        following = replace(last, version=last.version + 1)
        assert not placement.place(following.token, following).moves
    owners = [placed["owners"] for placed in STORED[release]["placement.sqlite"]]
    read = Placed(str(path), "shards")
    assert [await read(view) for view in (first, last, following)] == [*owners, owners[-1]]


def test_releases_are_ordered_by_their_numbers(tmp_path):
    for release in "0.10.0", "0.9.0", "0.2.0":
        (tmp_path / release).mkdir()
        (tmp_path / release / "stored.json").touch()
    assert list(find_records("stored.json", tmp_path)) == ["0.2.0", "0.9.0", "0.10.0"]


*OLDER, NEWEST = find_records("results.sqlite")


@pytest.mark.parametrize("release", [*(pytest.param(old, marks=pytest.mark.verify) for old in OLDER), NEWEST])
def test_benchmark_results_are_reported(release, tmp_path, capsys):
    path = copied("results.sqlite", tmp_path, release)
    before = rows(path)
    assert cli.main(["bench", "report", str(path), "--out", str(tmp_path / "report")]) == 0
    summary = (tmp_path / "report" / "summary.md").read_text()
    for figure in FIGURES[release]:
        assert f"| {figure} |" in summary
    assert rows(path) == before
    with Store(path):  # only a writer converts the file
        pass
    for run in before["runs"]:
        run["options"] = run["options"].replace('"part"', '"fraction"')
    assert_kept(before, rows(path))


FIGURES = {
    "0.0.1": ("0.078", "10.7", "105", "52.4", "0.891", "11.3", "137"),
    "0.1.0": ("0.095", "11.0", "104", "46.3", "0.545", "7.99", "86"),
    "0.2.0": ("0.137", "11.2", "106", "46.2", "0.679", "11.3", "126"),
    "0.3.0": (
        "0.087",
        "11.2",
        "104",
        "47.0",
        "1.22",
        "12.7",
        "142",
        "rapid small",
        "1.25",
        "4,321",
        "1 failed",
    ),
    "0.4.0": ("0.115", "11.1", "103", "50.3", "0.604", "11.2", "123", "rapid small", "4,321", "1 failed"),
    "0.5.0": ("0.090", "38.6", "103", "49.2", "0.583", "8.65", "101", "1.17", "36.0", "392", "2.06", "4,321"),
    "0.6.0": ("0.087", "38.5", "50.9", "0.906", "12.6", "143", "0.953", "33.9", "25.2", "25.4", "4,321"),
    "0.7.0": ("0.108 (0.097 to 0.118)", "0.407", "7.76", "0.966", "34.1", "25.3", "25.8", "4,321"),
    "0.8.0": ("0.147 (0.138 to 0.156)", "0.453", "8.56", "1.01", "30.8", "26.6", "25.4", "4,321"),
    "0.9.0": ("0.083 (0.081 to 0.084)", "0.358", "5.97", "1.18", "45.2", "25.4", "25.3", "4,321"),
    "0.10.0": ("0.130 (0.122 to 0.138)", "0.489", "10.0", "1.01", "33.5", "0.117", "0.120", "4,321"),
    "0.11.0": ("0.112 (0.111 to 0.114)", "0.677", "12.5", "0.964", "31.9", "0.094", "0.096", "4,321"),
    "0.12.0": ("0.067 (0.066 to 0.069)", "0.724", "12.5", "0.823", "27.8", "305", "4,321"),
    "0.13.0": ("0.069 (0.069 to 0.069)", "0.388", "8.49", "0.836", "28.8", "313", "4,321"),
    "0.14.0": ("0.145 (0.141 to 0.149)", "0.577", "12.1", "1.09", "47.2", "501", "4,321"),
    "0.15.0": ("0.082 (0.079 to 0.084)", "0.535", "10.9", "0.948", "36.1", "388", "4,321"),
}
"""From the report that each release made of its own file."""


async def test_a_voter_resumes_a_state_file_that_lists_clients(tmp_path):
    """In 0.13.0, clients were members. This file lists two, which have ended."""
    path = copied("state-clients.sqlite", tmp_path, "0.13.0")
    options = {"settings": rapid.Settings.local(), "state": path}
    async with rapid.Cluster("127.0.0.1:27393", **options) as cluster, asyncio.timeout(60):
        first = await anext(cluster.views())
        assert [member.endpoint for member in first.ring().members] == [cluster.endpoint]
        alone = await cluster.wait_for(predicate=lambda view: view.size == 1)
        assert alone.cluster_id == "28425d837265d7a6caeadedbb4a9ff63"
