"""The file of a member's state: what it returns, what it refuses, and what a crash leaves of it."""

import os
import random
import sqlite3
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rapid._member.runtime.state_file import StateFile
from rapid.consensus.statements import FAST, NO_RANK, Rank
from rapid.errors import StateFileError
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import ClusterId, Endpoint, Member
from rapid.protocol.durable import DurableState
from rapid.protocol.messages import Decided, Snapshot
from tests.proto.strategies import ANY, messages
from tests.support.node_ids import id_of
from tests.support.processes import run_python, started

ME = Endpoint("10.0.0.1", 7400)
K = 3
CLUSTER = ClusterId(bytes(16))
MEMBERS = [Member(Endpoint(f"10.0.0.{n}", 7400), id_of(n), {"n": str(n)}) for n in (1, 2, 3)]
CUT = Cut.of([Removal(MEMBERS[1].endpoint, MEMBERS[1].node_id)])
STATE = DurableState(
    MEMBERS[0], Configuration.of(CLUSTER, 7, MEMBERS, K), (), Rank(2, 1), (FAST, CUT.digest), CUT
)


def plain(state: DurableState | None) -> dict[str, object] | None:
    """The state as values that can be compared."""
    if state is None:
        return None
    configuration = state.configuration
    parts = (configuration.cluster_id, configuration.version, configuration.k, configuration.members)
    return {**state._asdict(), "configuration": parts}


def content(path: Path) -> dict[str, object] | None:
    """What a new process finds in the file."""
    with closing(StateFile(path)) as file:
        return plain(file.load(ME, K))


def write(path: Path, state: DurableState = STATE) -> None:
    with closing(StateFile(path)) as file:
        file.save(state)


# what is saved is loaded

_messages = messages(ANY)
_ranks = ANY.ranks


@st.composite
def states(draw: st.DrawFn) -> DurableState:
    """Any state of a member, whose configuration need not have it."""
    snapshot: Snapshot = draw(_messages[Snapshot])
    decided: Decided = draw(_messages[Decided])
    voted = (NO_RANK, None) if decided.cut is None else (draw(_ranks), decided.cut.digest)
    member = draw(st.sampled_from(snapshot.configuration.members))
    return DurableState(
        member, snapshot.configuration, snapshot.predecessors, draw(_ranks), voted, decided.cut
    )


@settings(max_examples=30)
@given(st.lists(states() | st.none() | st.just("reopen"), min_size=1, max_size=6))
def test_a_file_holds_the_last_state_that_was_saved(steps: list[DurableState | str | None]) -> None:
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "state"
        expected: dict[str, object] = {}
        file = StateFile(path)
        for step in steps:
            if isinstance(step, str):
                file.close()
                file = StateFile(path)
            else:
                file.save(step)
                expected = {} if step is None else {"last": step}
            last = expected.get("last")
            assert last is None or isinstance(last, DurableState)
            endpoint, k = (ME, K) if last is None else (last.member.endpoint, last.configuration.k)
            assert plain(file.load(endpoint, k)) == plain(last)
        file.close()
        assert os.listdir(folder) == ["state"], "one file, without a journal"


def test_an_unchanged_configuration_is_not_written_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(StateFile(tmp_path / "state")) as file:
        file.save(STATE)
        monkeypatch.setattr("rapid._member.runtime.state_file.encode_configuration", None)
        for number in range(3, 6):
            file.save(STATE._replace(promised=Rank(number, 0)))
        loaded = file.load(ME, K)
        assert loaded is not None
        assert loaded.promised == Rank(5, 0)
        file.save(loaded)
        with pytest.raises(TypeError):
            file.save(STATE._replace(predecessors=(CLUSTER,)))


@pytest.mark.parametrize("name", ['"shop"', "shop"])
def test_a_name_that_was_stored_with_quotation_marks_opens_with_or_without_them(
    tmp_path: Path, name: str
) -> None:
    with closing(StateFile(tmp_path / "state", '"shop"')) as file:
        file.save(STATE)
    with closing(StateFile(tmp_path / "state", name)) as file:
        assert plain(file.load(ME, K)) == plain(STATE)


# files of others


@pytest.mark.parametrize(
    ("me", "k", "cluster_name", "cluster_id", "problem"),
    [
        (ME._replace(port=1), K, "", None, "10.0.0.1:7400, .* 10.0.0.1:1"),
        (ME, 10, "", None, "k=3, .*k=10"),
        (ME, K, "jobs", None, "cluster_name='', .*'jobs'"),
        (ME, K, "", ClusterId(b"1" * 16), f"{CLUSTER}, .* 3131"),
    ],
)
def test_the_state_of_another_member_is_refused(
    tmp_path: Path, me: Endpoint, k: int, cluster_name: str, cluster_id: ClusterId | None, problem: str
) -> None:
    path = tmp_path / "state"
    write(path)
    with (
        closing(StateFile(path, cluster_name)) as file,
        pytest.raises(StateFileError, match=f"{problem}.*another file"),
    ):
        file.load(me, k, cluster_id)
    assert content(path) == plain(STATE)


def test_a_member_may_ask_for_the_cluster_that_its_own_has_replaced(tmp_path: Path) -> None:
    old = ClusterId(b"1" * 16)
    write(tmp_path / "state", STATE._replace(predecessors=(old,)))
    with closing(StateFile(tmp_path / "state")) as file:
        assert file.load(ME, K, old) is not None
        assert file.load(ME, K, CLUSTER) is not None


def database(path: Path, *statements: str) -> None:
    with closing(sqlite3.connect(path)) as connection:
        for statement in statements:
            connection.execute(statement)
        connection.commit()


def test_files_of_another_kind_are_refused_and_unchanged(tmp_path: Path) -> None:
    text, foreign, marked, newer = (tmp_path / name for name in ("text", "foreign", "marked", "newer"))
    text.write_text("a diary\n" * 1000, encoding="utf-8")
    database(foreign, "CREATE TABLE record (name)", "INSERT INTO record VALUES ('mine')")
    database(marked, "PRAGMA application_id = 5")
    write(newer)
    database(newer, "PRAGMA user_version = 99")
    for path, problem in (
        (text, "file is not a database"),
        (foreign, "it is a database of another application; give another path"),
        (marked, "it is a database of another application"),
        (
            newer,
            "it has format 99, and this version of the library reads 1 to 2; use the version that wrote it",
        ),
    ):
        before = path.read_bytes()
        with pytest.raises(StateFileError, match=f"cannot use the state file {path}: {problem}"):
            StateFile(path)
        assert path.read_bytes() == before


def test_an_empty_file_is_a_new_one(tmp_path: Path) -> None:
    (tmp_path / "state").touch()
    assert content(tmp_path / "state") is None


# damage


@settings(max_examples=50)
@given(st.randoms(use_true_random=False), st.booleans())
def test_a_damaged_file_has_the_state_or_is_refused(rng: random.Random, cut_off: bool) -> None:
    """It never has another state than the one that was saved, and no error is unexplained."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "state"
        write(path)
        data = bytearray(path.read_bytes())
        if cut_off:
            del data[rng.randrange(2, len(data)) :]  # to SQLite a single byte is an empty file
        else:
            # most of the file is unused
            at = rng.choice([at for at, byte in enumerate(data) if byte])
            data[at] ^= 1 << rng.randrange(8)
        path.write_bytes(data)
        with suppress(StateFileError):
            assert content(path) == plain(STATE)


def test_a_changed_byte_of_the_content_is_found(tmp_path: Path) -> None:
    path = tmp_path / "state"
    write(path)
    data = path.read_bytes()
    assert data.count(MEMBERS[2].node_id) == 1
    path.write_bytes(data.replace(MEMBERS[2].node_id, bytes(16)))
    with pytest.raises(StateFileError, match="damaged"):
        content(path)


def test_parts_of_two_states_are_no_state(tmp_path: Path) -> None:
    one, two = tmp_path / "one", tmp_path / "two"
    write(one)
    write(two, STATE._replace(configuration=Configuration.of(CLUSTER, 8, MEMBERS, K)))
    copy = "INSERT OR REPLACE INTO record SELECT * FROM two.record WHERE name = 'configuration'"
    with closing(sqlite3.connect(one, isolation_level=None)) as connection:
        connection.execute("ATTACH ? AS two", (str(two),))
        connection.execute(copy)
    with pytest.raises(StateFileError, match="its content is damaged"):
        content(one)


# no access


@contextmanager
def folder_for_all() -> Iterator[Path]:
    """A folder that other users may enter, which those of pytest are not."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)
        yield Path(folder)


@contextmanager
def without_privileges() -> Iterator[None]:
    """Root may write everywhere, so it becomes somebody else."""
    if sys.platform == "win32" or os.geteuid() != 0:
        yield
        return
    os.seteuid(65534)
    try:
        yield
    finally:
        os.seteuid(0)


def test_there_is_no_such_folder(tmp_path: Path) -> None:
    for path in (tmp_path / "none" / "state", tmp_path):
        with pytest.raises(StateFileError, match=r"unable to open.*existing folder"):
            StateFile(path)


@pytest.mark.skipif(sys.platform == "win32", reason="it has other permissions")
def test_a_file_or_folder_that_is_read_only_is_refused_at_once() -> None:
    """Not only when the member has promised something already."""
    with folder_for_all() as folder:
        path = folder / "state"
        write(path)
        for of_file, of_folder in ((0o444, 0o755), (0o666, 0o555)):
            path.chmod(of_file)
            folder.chmod(of_folder)
            with without_privileges(), pytest.raises(StateFileError, match="existing folder"):
                StateFile(path)
        folder.chmod(0o755)
        assert content(path) == plain(STATE)


FULL = """
import resource, sys
from rapid import NodeId
from rapid.errors import StateFileError
from tests.member.runtime.test_state_file import *

path = Path(sys.argv[1])
file = StateFile(path)
file.save(STATE)
resource.setrlimit(resource.RLIMIT_FSIZE, (path.stat().st_size, resource.RLIM_INFINITY))
many = [Member(Endpoint("a" * 200, port), NodeId(bytes(16))) for port in range(1, 500)]
try:
    file.save(STATE._replace(configuration=Configuration.of(CLUSTER, 8, many, K)))
except StateFileError as error:
    assert "; check the disk and its free space" in str(error), error
else:
    sys.exit("it was saved")
file.save(STATE._replace(promised=Rank(9, 9)))
assert file.load(ME, K).promised == Rank(9, 9)
"""


@pytest.mark.skipif(sys.platform == "win32", reason="there is no such limit")
def test_a_full_disk_is_an_error_and_the_last_state_stays(tmp_path: Path) -> None:
    done = run_python("-c", FULL, str(tmp_path / "state"), timeout=50, check=False)
    assert done.returncode == 0, done.stderr
    assert content(tmp_path / "state") == plain(STATE._replace(promised=Rank(9, 9)))


# other processes

SAVE_FOREVER = """
import sys
from tests.member.runtime.test_state_file import *

file = StateFile(sys.argv[1])
for number in range(1, 1 << 30):
    # with a new configuration each time, so that several pages change
    configuration = Configuration.of(CLUSTER, number, MEMBERS, K)
    file.save(STATE._replace(promised=Rank(number, 0), configuration=configuration))
    print(number, flush=True)
"""


def test_a_killed_process_leaves_its_last_state_and_no_lock(tmp_path: Path) -> None:
    path = tmp_path / "state"
    for delay in (0.0, 0.01, 0.05, 0.1):
        command = [sys.executable, "-c", SAVE_FOREVER, str(path)]
        with started(*command, stdout=subprocess.PIPE, text=True) as process:
            assert process.stdout is not None
            assert process.stdout.readline() == "1\n"
            with pytest.raises(StateFileError, match="another process"):
                StateFile(path)
            time.sleep(delay)
            process.kill()
            saved = int(["1", *process.stdout.read().split()][-1])
        with closing(StateFile(path)) as file:
            state = file.load(ME, K)
        assert state is not None
        assert saved <= state.promised.round <= saved + 1
        assert state.configuration.version == state.promised.round


def test_two_members_of_one_process_cannot_share_a_file(tmp_path: Path) -> None:
    with (
        closing(StateFile(tmp_path / "state")) as file,
        pytest.raises(StateFileError, match="database is locked"),
    ):
        StateFile(tmp_path / "state")
    file.close()
    StateFile(tmp_path / "state").close()


FORK = """
import gc, os, sys
from tests.member.runtime.test_state_file import *

path = Path(sys.argv[1])
file = StateFile(path)
file.save(STATE)
if os.fork() == 0:
    del file
    gc.collect()
    sys.exit()
assert os.wait()[1] == 0
# the child would have deleted it, and a crash during the next save would then damage the file
assert sorted(os.listdir(path.parent)) == [path.name, path.name + "-journal"]
assert subprocess.run([sys.executable, "-c", OPEN, path], stderr=subprocess.DEVNULL).returncode == 1
file.close()
"""
OPEN = "import sys; from rapid._member.runtime.state_file import StateFile; StateFile(sys.argv[1])"


@pytest.mark.skipif(not hasattr(os, "fork"), reason="there are no forks")
def test_a_forked_child_leaves_the_file_alone(tmp_path: Path) -> None:
    done = run_python("-c", FORK, str(tmp_path / "state"), timeout=50, check=False)
    assert done.returncode == 0, done.stderr


def test_the_file_may_be_used_on_another_thread_later(tmp_path: Path) -> None:
    """The library's loop moves to a new thread when the last member of the process was closed for a while."""
    with closing(StateFile(tmp_path / "state")) as file, ThreadPoolExecutor(1) as another:
        another.submit(file.save, STATE).result()
    assert content(tmp_path / "state") == plain(STATE)


@pytest.mark.linux
def test_the_lock_outlasts_a_copy_of_the_file_by_the_same_process(tmp_path: Path) -> None:
    path = tmp_path / "state ?#%"
    # as earlier releases and SQLite's own tools open it
    program = "import sqlite3, sys; sqlite3.connect(sys.argv[1], timeout=0).execute('BEGIN EXCLUSIVE')"
    with closing(StateFile(path)) as file:
        file.save(STATE)
        path.read_bytes()
        with pytest.raises(StateFileError, match="another process uses it"):
            StateFile(path)
        other = run_python("-c", program, path, check=False)
    assert "database is locked" in other.stderr
    assert content(path) == plain(STATE)
