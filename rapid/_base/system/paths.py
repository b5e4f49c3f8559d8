"""Finds a relative path again after the program has changed its working directory."""

import os


def get_directory() -> str:
    """Return the working directory, or an empty string if it was deleted."""
    try:
        return os.getcwd()
    except OSError:
        return ""


def locate(path: str | os.PathLike[str], directory: str) -> str:
    """Return the path in ``directory`` if it exists there, else unchanged: a directory can be renamed."""
    there = os.path.join(directory, os.fsdecode(path))
    return there if os.path.exists(there) else os.fspath(path)
