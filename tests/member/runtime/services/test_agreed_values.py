"""Agreed values between real members, and in their state files."""

import asyncio
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

import rapid
from rapid._member.runtime.services import services_of
from rapid._member.runtime.state_file import FORMAT, StateFile
from rapid.overlay.agreed_values import VALUE_LIMIT, Value
from rapid.overlay.member import Endpoint

STORED = Path(__file__).parent.with_name("state_files")


async def test_a_value_of_the_largest_size_is_agreed_and_reaches_a_joiner():
    data = Random(1).randbytes(VALUE_LIMIT)
    async with rapid.Cluster("127.0.0.1:0") as a, rapid.Cluster("127.0.0.1:0", seeds=[a.endpoint]) as b:
        results = await asyncio.gather(
            *(services_of(member).compare_and_set("plan", None, data) for member in (a, b))
        )
        [stored] = filter(None, results)
        assert await services_of(a).compare_and_set("plan", None, b"stale") is None
        with pytest.raises(rapid.StateError, match=f"the limit is {VALUE_LIMIT}"):
            await services_of(a).compare_and_set("plan", stored, data + b"x")
        async with rapid.Cluster("127.0.0.1:0", seeds=[a.endpoint], votes=False) as c:
            assert c.view.agreed_values.get("plan").data == data
            assert (await services_of(c).compare_and_set("plan", stored, b"next")).revision == 2
    with pytest.raises(rapid.StateError, match="closed"):
        await services_of(a).compare_and_set("other", None, b"")


async def test_a_voter_restarts_with_its_values(tmp_path):
    first = rapid.Cluster("127.0.0.1:0", state=tmp_path / "state")
    await first.start()
    stored = await services_of(first).compare_and_set("a", None, b"kept")
    await first.close()
    async with rapid.Cluster(first.endpoint, state=tmp_path / "state") as second:
        assert second.view.agreed_values.get("a") == stored


@pytest.mark.parametrize(("version", "values"), [(1, []), (2, [Value("a", 4, b"kept", 9)])])
def test_a_stored_format_opens_whole_and_is_upgraded(tmp_path, version, values):
    path = shutil.copy(STORED / f"format-{version}.sqlite", tmp_path)
    with closing(StateFile(path)) as file:
        state = file.load(Endpoint("10.0.0.1", 7400), 3)
    assert (state.configuration.version, state.configuration.size, state.promised) == (7, 3, (2, 1))
    assert list(state.configuration.values) == values
    assert state.proposal.digest == state.voted[1]
    assert len(state.proposal.writes) == len(values)
    with closing(sqlite3.connect(path)) as database:
        assert database.execute("PRAGMA user_version").fetchone() == (FORMAT,)
