"""Namespaces of Linux, in which another system is imitated."""

import os


def isolate(script, arguments):
    """Return the command for a shell script with its own network and mounts, which no process outlives."""
    namespaces = ["--net", "--pid", "--mount-proc", *["--map-root-user"] * (os.geteuid() != 0)]
    unshare = ["setpriv", "--pdeathsig=KILL", "unshare", *namespaces, "--fork", "--kill-child"]
    return [*unshare, "sh", "-c", script, "sh", *arguments]
