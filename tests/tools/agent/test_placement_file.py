"""What the agent reads of a placement: where everything is, and what moved at last and why."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from rapid import StateError
from rapid._tools.agent.placement_file import read_placement
from tests.support.processes import run_python

from .stub import CLUSTER, Stub, at, member

SCHEMA = """
CREATE TABLE members (member TEXT PRIMARY KEY);
CREATE TABLE shards (tenant TEXT, number INTEGER, controllable__member TEXT REFERENCES Members (member),
    PRIMARY KEY (tenant, number));
CREATE TABLE notes (note TEXT PRIMARY KEY, member TEXT REFERENCES members (member));
"""
POLICY = "CREATE CONSTRAINT apart AS SELECT * FROM shards CHECK all_different(controllable__member)"


@pytest.fixture
def path(tmp_path: Path) -> Path:
    path = tmp_path / "a placement?.sqlite"
    with closing(sqlite3.connect(path)) as db:
        db.executescript(SCHEMA)
    return path


def test_what_placement_has_written_is_read(path: Path) -> None:
    from rapid.declarative import Placement

    stub = Stub()
    with closing(sqlite3.connect(path, isolation_level=None)) as db:
        db.execute("INSERT INTO shards VALUES ('a', 1, NULL), ('a', 2, '10.9.9.9:1')")
        placement = Placement(db, POLICY, columns={})
        empty: dict[str, object] = {
            "cluster_id": None,
            "version": None,
            "members": {},
            "unplaced": [],
            "moves": [],
        }
        assert read_placement(str(path)) == empty
        view = stub.change([member(0), member(1)])
        placement.place(view.token, view)
        db.execute("INSERT INTO shards VALUES ('b', 1, NULL)")
    found = read_placement(str(path))
    assert (found["cluster_id"], found["version"], found["unplaced"]) == (str(CLUSTER), 1, ["b/1"])
    members = found["members"]
    assert sorted(members) == [str(at(0)), str(at(1))]
    assert sorted(items for held in members.values() for items in held) == ["a/1", "a/2"]
    where = {item: endpoint for endpoint, held in members.items() for item in held}
    assert found["moves"] == [
        {"item": "a/1", "before": None, "after": where["a/1"], "reason": "it had no member"},
        {"item": "a/2", "before": "10.9.9.9:1", "after": where["a/2"], "reason": "its member is gone"},
    ]


def test_a_file_without_a_placement_is_named_and_not_made(path: Path, tmp_path: Path) -> None:
    with pytest.raises(StateError, match=r"placement\?.sqlite: no such table: placed"):
        read_placement(str(path))
    with pytest.raises(StateError, match="unable to open"):
        read_placement(str(tmp_path / "missing.sqlite"))
    assert not (tmp_path / "missing.sqlite").exists()


def test_an_agent_without_the_option_imports_nothing_of_it() -> None:
    program = (
        "import sys\n"
        "from rapid._tools.agent.agent_config import AgentConfig\n"
        "from rapid._tools.agent.service import AgentService\n"
        "AgentService(AgentConfig(listen='127.0.0.1:0', admin='0'), print)\n"
        "print('rapid._tools.agent.admin' in sys.modules)\n"
        "print(*{'sqlite3', 'rapid._tools.agent.placement_file', 'rapid.declarative'} & set(sys.modules))\n"
    )
    done = run_python("-c", program)
    assert done.stdout.splitlines() == ["True", ""]
