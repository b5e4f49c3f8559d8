"""A member whose state file is on a full file system: a real tmpfs, mounted in a namespace of its own."""

import asyncio
import errno
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

import rapid
from rapid._member.runtime.state_file import StateFile

pytestmark = pytest.mark.network

SETTINGS = rapid.Settings.local(probe_interval=1.0, probe_timeout=1.0)
LARGE = {"padding": "x" * 12_000}
"""Metadata for which the file has to grow."""


@pytest.mark.parametrize("scenario", ["start", "update", "vote"])
def test_a_full_disk(scenario, tmp_path):
    mount = 'mount -t tmpfs -o size=256k tmpfs "$1" && shift && exec "$@"'
    inside = ("unshare", "--mount", "--propagation", "private", "sh", "-c", mount, "sh", tmp_path)
    command = [*inside, sys.executable, "-m", "tests.real.network.test_full_disk", scenario, tmp_path]
    done = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def fill(disk):
    """Use up all free space, and return the file that holds it."""
    with (disk / "ballast").open("wb", buffering=0) as file, pytest.raises(OSError, match="No space") as full:  # noqa: PT012 - any write may be the last
        while True:
            file.write(bytes(4096))
    assert full.value.errno == errno.ENOSPC
    return disk / "ballast"


def assert_names_the_cause(error, disk):
    causes = [error, error.__cause__]
    assert any(isinstance(each, rapid.StateFileError) for each in causes), repr(error)
    assert "disk is full" in str(error), error
    assert str(disk / "state") in str(error), error


def stored(disk, endpoint):
    with closing(StateFile(disk / "state")) as file:
        return file.load(endpoint, SETTINGS.k)


async def start(disk):
    """The start fails, and works with the same path once there is room."""
    ballast = fill(disk)
    with pytest.raises(rapid.StateFileError) as failure:
        await rapid.Cluster("127.0.0.1:0", settings=SETTINGS, state=disk / "state").start()
    assert_names_the_cause(failure.value, disk)
    ballast.unlink()
    async with rapid.Cluster("127.0.0.1:0", settings=SETTINGS, state=disk / "state") as cluster:
        assert cluster.view.size == 1


async def update(disk):
    """The only voter shows no view that it could not store, and later continues from the last one."""
    cluster = rapid.Cluster("127.0.0.1:0", settings=SETTINGS, state=disk / "state")
    before = await cluster.start()
    endpoint, node_id, changes = cluster.endpoint, cluster.node_id, cluster.changes()
    ballast = fill(disk)
    with pytest.raises(rapid.RapidError):
        await cluster.update(metadata=LARGE)
    versions, error = await read_to_the_end(changes)
    assert_names_the_cause(error, disk)
    assert versions == {before.version}
    await cluster.close()
    ballast.unlink()
    assert stored(disk, endpoint).configuration.version == before.version
    async with rapid.Cluster(endpoint, settings=SETTINGS, state=disk / "state") as again:
        assert (again.view.cluster_id, again.node_id) == (before.cluster_id, node_id)
        assert (await again.update(metadata=LARGE)).member(endpoint).metadata == LARGE


async def vote(disk):
    """Of two voters both are needed, so nothing is decided with a vote that one could not store."""
    async with rapid.Cluster("127.0.0.1:0", settings=SETTINGS) as other:
        full = rapid.Cluster("127.0.0.1:0", seeds=[other.endpoint], settings=SETTINGS, state=disk / "state")
        await full.start()
        before, endpoint, changes = await other.wait_for(2), full.endpoint, full.changes()
        ballast = fill(disk)
        updating = asyncio.create_task(other.update(metadata=LARGE))
        _, error = await read_to_the_end(changes)
        assert_names_the_cause(error, disk)
        await full.close()
        ballast.unlink()
        assert stored(disk, endpoint).configuration.version == before.version
        assert other.view.token == before.token
        async with rapid.Cluster(endpoint, seeds=[other.endpoint], settings=SETTINGS, state=disk / "state"):
            after = await other.wait_for(predicate=lambda view: view.member(other.endpoint).metadata == LARGE)
            assert after.cluster_id == before.cluster_id
            await asyncio.gather(updating, return_exceptions=True)
            await other.close()


async def read_to_the_end(changes):
    """Return the versions of the views that a member reports until it fails, and its error."""
    versions = set()
    with pytest.raises(rapid.RapidError) as failure:  # noqa: PT012 - any of the steps may fail
        async for change in changes:
            if isinstance(change, rapid.ViewChange):
                versions.add(change.view.version)
    return versions, failure.value


if __name__ == "__main__":
    asyncio.run(asyncio.wait_for(globals()[sys.argv[1]](Path(sys.argv[2])), 60))
