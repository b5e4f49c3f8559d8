"""Server processes for the tests with real clients."""

import os
import signal
import socket
import subprocess
import sys
from contextlib import suppress
from functools import partial

from tests.support import waiting
from tests.support.processes import ROOT

NGINX = """
daemon off; master_process off; pid nginx.pid; error_log nginx.log;
events {}
http {
    access_log off;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    map $http_upgrade $connection_upgrade { default upgrade; "" close; }
    upstream workers { %s }
    server {
        listen %s;
        location = /favicon.ico { return 204; }
        location = /page { default_type text/html; return 200 "<title>chat</title>"; }
        location / {
            proxy_pass http://workers;
            proxy_http_version 1.1;
            proxy_buffering off;
            proxy_set_header Upgrade $http_upgrade;
            proxy_set_header Connection $connection_upgrade;
            proxy_set_header Host $http_host;
        }
    }
}
"""


def listens(port):
    with socket.socket() as trial:
        return trial.connect_ex(("127.0.0.1", port)) == 0


# servers start slowly, and asking them is costly
until = partial(waiting.until, within=120, every=0.2)


class Servers:
    """Starts processes in a directory, and kills them with their children at the end."""

    def __init__(self, path):
        self.path, self._started = path, []

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        for process in list(self._started):
            self.kill(process)

    def start(self, *command):
        environment = {**os.environ, "PYTHONPATH": str(ROOT), "HOME": str(self.path)}
        process = subprocess.Popen(
            list(map(str, command)), cwd=self.path, env=environment, start_new_session=True
        )
        self._started.append(process)
        return process

    def kill(self, process):
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        self._started.remove(process)

    def uvicorn(self, service, port, *options):
        arguments = (
            "--factory",
            f"tests.real.web.services:{service}",
            "--port",
            port,
            "--log-level",
            "warning",
        )
        return self.start(sys.executable, "-m", "uvicorn", *arguments, *options)

    def nginx(self, address, workers):
        upstream = " ".join(f"server {worker} max_fails=0;" for worker in workers)
        (self.path / "nginx.conf").write_text(NGINX % (upstream, address))
        return self.start("nginx", "-p", self.path, "-c", "nginx.conf", "-e", "nginx.log")
