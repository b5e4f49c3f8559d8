"""A PostgreSQL server for the tests that are marked ``postgres``."""

import itertools
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import pytest

_databases = itertools.count()


@pytest.fixture(scope="session")
def postgres_server():
    """Start a server that listens on a Unix socket only, and yield the socket's folder."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None) or shutil.which("initdb")
    assert programs, "PostgreSQL is not installed: run make postgres"
    programs = Path(programs).parent
    user = "nobody" if os.geteuid() == 0 else None  # the server refuses to run as root
    with tempfile.TemporaryDirectory() as folder:
        if user:
            shutil.chown(folder, user)
        options = {"user": user, "cwd": folder, "env": {**os.environ, "LC_ALL": "C"}, "text": True}
        initdb = [programs / "initdb", "-D", "data", "-U", "rapid", "-A", "trust", "-E", "UTF8", "--no-sync"]
        subprocess.run(initdb, check=True, stdout=subprocess.DEVNULL, **options)
        command = [
            programs / "postgres",
            "-D",
            "data",
            "-k",
            folder,
            "-h",
            "",
            "-F",
            "-c",
            "log_min_messages=fatal",
        ]
        with subprocess.Popen(command, **options) as server:
            try:
                while subprocess.run(
                    [programs / "pg_isready", "-q", "-h", folder, "-U", "rapid", "-d", "postgres"]
                ).returncode:
                    assert server.poll() is None, "the server has ended"
                yield folder
            finally:
                server.send_signal(signal.SIGINT)


@pytest.fixture
def postgres_url(postgres_server):
    """Return the URL of a new, empty database."""
    import psycopg

    name = f"test{next(_databases)}"
    with psycopg.connect(host=postgres_server, user="rapid", dbname="postgres", autocommit=True) as db:
        db.execute(f"CREATE DATABASE {name}")
    return f"postgresql://rapid@/{name}?host={postgres_server}"
