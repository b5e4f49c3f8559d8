"""Workers of 0.3.0 meet in a folder named ~, and those of 0.4.0 in the home. A new one joins either."""

import asyncio
import logging

import pytest

from rapid import discovery
from rapid.testing import virtual


@pytest.fixture
def places(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    return {"0.3.0": tmp_path / "~" / "members", "0.4.0": tmp_path / "home" / "members"}


async def start(network, path, name="shop"):
    return await network.add(seeds=discovery.directory(path), cluster_name=name)


@pytest.mark.parametrize("elsewhere", ["nothing", "an ended member", "another service", "a link"])
@pytest.mark.parametrize("release", ["0.3.0", "0.4.0"])
@virtual
async def test_a_rolling_upgrade_keeps_one_cluster(network, places, release, elsewhere, caplog):
    old = await start(network, used := places.pop(release))
    (unused,) = places.values()
    if elsewhere == "an ended member":
        await (await start(network, unused)).leave()
    elif elsewhere == "another service":
        await start(network, unused, "blog")
    elif elsewhere == "a link":
        unused.parent.symlink_to(used.parent)
    first = await start(network, "~/members")
    await old.leave()
    second = await start(network, "~/members")
    assert first.view.cluster_id == second.view.cluster_id == old.view.cluster_id
    assert not [one for one in caplog.records if one.levelno >= logging.ERROR]


@pytest.mark.parametrize("path", ["~/members", "~nobody-of-this-name/members"])
@virtual
async def test_the_folder_of_stopped_workers_keeps_its_meaning(network, places, tmp_path, path):
    (tmp_path / path).mkdir(parents=True)
    new = await start(network, path)
    assert await discovery.directory(path)() == [new.endpoint]
    assert new.endpoint in (await start(network, tmp_path / path)).view


@virtual
async def test_an_old_worker_that_starts_later_is_reported_once(network, places, caplog):
    await start(network, "~/members")
    await start(network, places["0.3.0"])
    await asyncio.sleep(60)
    (error,) = (one for one in caplog.records if one.levelno >= logging.ERROR)
    assert str(places["0.3.0"]) in error.getMessage()
