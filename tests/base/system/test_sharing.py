"""Files on a share of Windows, and ports that macOS lets two listeners share."""

import socket
import sqlite3
import sys
from contextlib import closing
from pathlib import PurePosixPath, PureWindowsPath
from types import SimpleNamespace

import pytest

from rapid import Endpoint
from rapid._base.system.files import format_sqlite_uri
from rapid._member.transport import free_port

# deprecated since Python 3.14, but only a pure path can have the form of another system
pytestmark = pytest.mark.filterwarnings("ignore:pathlib.PurePath.as_uri:DeprecationWarning")


@pytest.mark.parametrize(
    ("path", "uri"),
    [
        (PureWindowsPath(r"\\server\home\a b.db"), "file:////server/home/a%20b.db"),
        (PureWindowsPath(r"C:\data\a.db"), "file:///C:/data/a.db"),
        (PurePosixPath("/data/a?.db"), "file:///data/a%3F.db"),
    ],
)
def test_a_uri_for_sqlite_has_no_authority(path, uri):
    assert format_sqlite_uri(path) == uri


@pytest.mark.skipif(sys.platform == "win32", reason="needs a system that reads //tmp as /tmp")
def test_sqlite_opens_the_uri_of_a_share(tmp_path):
    uri = format_sqlite_uri(PureWindowsPath(f"/{tmp_path}/a.db"))
    with closing(sqlite3.connect(uri, uri=True)) as connection:
        connection.execute("CREATE TABLE a (b)")
    assert (tmp_path / "a.db").exists()


@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0"])
@pytest.mark.parametrize("is_taken", [False, True])
async def test_macos_warns_of_another_listener(host, is_taken, monkeypatch, caplog):
    monkeypatch.setattr(free_port, "sys", SimpleNamespace(platform="darwin"))
    monkeypatch.setattr(free_port, "_bind_error", lambda *_: None)  # as its kernel does
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        if not is_taken:
            other.close()
        await free_port.try_bind(Endpoint(host, port))
    assert ("another process listens on the same port" in caplog.text) is is_taken
