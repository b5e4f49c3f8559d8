"""Namespaces of Linux, in which tests run apart from the machine or imitate another system."""

import os


def unshare(*options):
    """Return the start of a command that runs as root in new namespaces.

    Root gets no user namespace, in which it would lose its access to the files of other users.
    """
    is_root = hasattr(os, "geteuid") and os.geteuid() == 0
    return ["unshare", *["--map-root-user"] * (not is_root), *options]


def isolate(script, arguments):
    """Return the command for a shell script with its own network and mounts, which no process outlives."""
    namespaces = unshare("--net", "--pid", "--mount-proc", "--fork", "--kill-child")
    return ["setpriv", "--pdeathsig=KILL", *namespaces, "sh", "-c", script, "sh", *arguments]
