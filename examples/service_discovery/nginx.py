"""An nginx that passes requests on to backends which can be exchanged while it runs."""

import asyncio
import os
import shutil
import signal
import sys
from collections.abc import Collection
from pathlib import Path
from types import TracebackType
from typing import Self

_LOOK = 0.02
"""Seconds between two checks whether nginx has started."""

CONFIGURATION = """\
daemon off;
worker_processes 2;
worker_shutdown_timeout 5s;
pid {directory}/nginx.pid;
error_log stderr error;
events {{ worker_connections 1024; }}
http {{
    access_log off;
    client_body_temp_path {directory}/body;
    proxy_temp_path {directory}/proxy;
    fastcgi_temp_path {directory}/fastcgi;
    uwsgi_temp_path {directory}/uwsgi;
    scgi_temp_path {directory}/scgi;
    upstream backends {{ include {directory}/backends.conf; }}
    server {{
        listen {listen};
        location / {{
            proxy_pass http://backends;
            proxy_connect_timeout 1s;
        }}
    }}
}}
"""


class NoNginx(Exception):
    """nginx is not installed, or does not start."""


def command() -> str:
    """Return the path of nginx. Raises NoNginx when it is not installed."""
    # not every user has /usr/sbin in the path, where Debian puts it
    found = shutil.which("nginx", path=f"{os.environ.get('PATH', '')}:/usr/sbin")
    if found is None:
        raise NoNginx("there is no command nginx; on Debian: apt-get install nginx-light")
    return found


def upstreams(backends: Collection[str]) -> str:
    """Return the file of backends. nginx needs one entry, so without backends it gets one that is down."""
    return "".join(f"server {backend};\n" for backend in sorted(backends)) or "server 127.0.0.1:1 down;\n"


class Nginx:
    """Runs nginx at an address for the duration of a block, with all its files in the directory.

    Entering raises NoNginx when the command is missing or exits at once. The exit waits up to 5 s for open
    requests. ``own_group`` hides the terminal's Ctrl-C from nginx, which would drop them.
    """

    def __init__(self, listen: str, directory: Path, *, own_group: bool = False) -> None:
        self._own_group = own_group
        self._listen = listen
        self._directory = directory.resolve()
        self._process: asyncio.subprocess.Process | None = None

    def show(self, backends: Collection[str]) -> None:
        """Send new requests to these backends. Requests in progress finish on their former ones.

        Returns before nginx has reloaded. Raises NoNginx when nginx has exited.
        """
        assert self._process is not None, "it was entered"
        self._check(self._process)
        new = self._directory / "backends.new"
        new.write_text(upstreams(backends))
        new.replace(self._directory / "backends.conf")
        if sys.platform == "win32":
            raise OSError("this example needs Unix, where a signal reloads nginx")
        self._process.send_signal(signal.SIGHUP)

    async def __aenter__(self) -> Self:
        found = command()
        configuration = self._directory / "nginx.conf"
        configuration.write_text(CONFIGURATION.format(directory=self._directory, listen=self._listen))
        (self._directory / "backends.conf").write_text(upstreams([]))
        options = "-e", "stderr", "-p", str(self._directory), "-c", str(configuration)
        self._process = await asyncio.create_subprocess_exec(
            found, *options, start_new_session=self._own_group
        )
        try:
            await self._started(self._process)
        except BaseException:
            await self._end()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._end()

    async def _started(self, process: asyncio.subprocess.Process) -> None:
        # nginx writes this file once it listens; a test connection might reach another process
        while not (self._directory / "nginx.pid").exists():
            self._check(process)
            await asyncio.sleep(_LOOK)

    def _check(self, process: asyncio.subprocess.Process) -> None:
        if process.returncode is not None:
            raise NoNginx(f"nginx has ended with status {process.returncode}; what it says is above")

    async def _end(self) -> None:
        assert self._process is not None, "it was entered"
        if self._process.returncode is None:
            self._process.send_signal(getattr(signal, "SIGQUIT", signal.SIGTERM))  # a graceful stop
        await self._process.wait()
