"""The facts about file locks on which a directory of seeds rests, with this system's own locks."""

import sys
from contextlib import closing

import pytest

from rapid._base.system.files import LockedFile, WatchedFile
from tests.real.platforms.readme import read_until, running
from tests.support.waiting import wait_until

HOLDER = """
import pathlib, subprocess, sys
from rapid._base.system.files import LockedFile
LockedFile(pathlib.Path(sys.argv[1]), b"")
child = subprocess.Popen([sys.executable, "-c", "print('ready', flush=True); input()"], close_fds=False)
child.wait()
"""


def test_a_locked_file_can_be_read_and_touched_and_no_reader_frees_it(tmp_path):
    path = tmp_path / "a"
    with closing(LockedFile(path, b"one\n")) as file, closing(WatchedFile(path)) as watched:
        file.append(b"two\r\n\x1a.")
        assert watched.read(4, 100) == b"two\r\n\x1a."
        assert path.read_bytes() == b"one\ntwo\r\n\x1a."
        file.touch(10**18)
        assert watched.stat().st_mtime == 10**9
        assert watched.is_locked()
    assert list(tmp_path.iterdir()) == [path]


def test_no_watcher_makes_a_free_file_seem_locked(tmp_path):
    LockedFile(path := tmp_path / "a", b"").close()
    with closing(WatchedFile(path)) as one, closing(WatchedFile(path)) as other:
        assert [one.is_locked(), other.is_locked()] == [False, False]
    path.unlink()


def test_the_lock_ends_with_its_process_not_its_child(tmp_path):
    with running(HOLDER, tmp_path / "a") as holder:
        read_until(holder, "ready")
        with closing(WatchedFile(tmp_path / "a")) as watched:
            assert watched.is_locked()
            holder.kill()
            wait_until(lambda: not watched.is_locked())


@pytest.mark.skipif(sys.platform != "win32", reason="needs Windows")
def test_windows_keeps_the_file_of_a_living_process(tmp_path):
    with closing(LockedFile(tmp_path / "a", b"")), pytest.raises(PermissionError):
        (tmp_path / "a").unlink()
