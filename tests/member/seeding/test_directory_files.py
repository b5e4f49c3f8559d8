"""A malformed file in a directory is named once, costs little, and proves nothing."""

import json
from contextlib import closing

import pytest
from structlog.testing import capture_logs

from rapid import Endpoint, Member, NodeId
from rapid._base.system.files import LockedFile
from rapid._member.seeding import directory

ME = Member(Endpoint("127.0.0.1", 7400), NodeId(bytes(range(16))))
FILES = {
    "list": b'{"cluster_name": "", "endpoint": ["x"], "seed": true}\n',
    "object": b'{"cluster_name": "", "endpoint": {}}\n',
    "ids": b'{"cluster_name": "", "node_ids": 7}\n',
    "newlines": b"\n" * 1_000_000,
    "records": b'{"a":1}\n' * 100_000,
    "one line": b"x" * 3_000_000,
    "nested": b"[" * 100_000 + b"\n",
    "binary": b"\xff\x00",
}


@pytest.mark.parametrize("kind", FILES)
async def test_a_locked_file_is_skipped(tmp_path, monkeypatch, kind):
    parsed, loads = [], json.loads
    monkeypatch.setattr(json, "loads", lambda line: parsed.append(line) or loads(line))
    file = LockedFile(path := tmp_path / "odd.member", FILES[kind])
    with closing(file), capture_logs() as logs, closing(directory.Registration(tmp_path, "")) as own:
        own.register(ME.endpoint)
        own.update((ME.node_id,), is_seed=True)
        assert await own() == await own() == [ME.endpoint]
        assert list(own.knows([ME])) == [True]
    assert [entry["path"] for entry in logs] == [str(path)]
    assert len(parsed) <= 2 + (directory.LINES_LIMIT if kind == "records" else directory.MALFORMED_LIMIT)


@pytest.mark.parametrize("damage", [b"", b'{"outli\n'])
def test_a_skipped_line_may_have_said_that_work_outlives_the_process(tmp_path, damage):
    with closing(directory.Registration(tmp_path, "")) as ended:
        ended.register(ME.endpoint)
        ended.update((ME.node_id,), is_seed=True)
    [path] = tmp_path.iterdir()
    path.write_bytes(path.read_bytes() + damage)
    with closing(directory.Registration(tmp_path, "")) as reader:
        assert reader.has_stopped_work(ME.node_id) == (not damage)
