"""Seeds that register themselves in a directory, where a file lock shows who is alive.

Each member has a file, named by its time of registration, and locks it for as long as it runs. The file has
one JSON object on each line; later lines add a node id, or change whether the member is a seed.
"""

from __future__ import annotations

import json
import os
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any

from rapid.errors import BindError, EndpointError
from rapid.overlay.bounded import BoundedDict
from rapid.overlay.member import Endpoint, NodeId
from rapid.runtime.clock import wall_clock_ns
from rapid.runtime.environment import environment

SUFFIX = ".member"
KEPT_DEAD = 60.0
"""Seconds since its last change for which the file of an ended member stays, so that the others open it."""
ENDED_LIMIT = 4096
"""Node ids of ended members that a member remembers."""
SIZE_LIMIT = 1 << 20

_descriptors: set[int] = set()
"""The open files of this process. A forked child closes them, or it would keep a dead parent's lock."""


class _Entry:
    """The file of a member. It is kept open, so that only the member's end can make it seem free."""

    def __init__(self, descriptor: int) -> None:
        self.descriptor = descriptor
        self.fields: dict[str, Any] = {}
        self.node_ids: list[NodeId] = []
        self._size = 0

    def is_locked(self) -> bool:
        import fcntl

        try:
            fcntl.flock(self.descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        return False

    def read(self) -> None:
        """Take in the lines that were completed since the last call."""
        if (new := min(os.fstat(self.descriptor).st_size, SIZE_LIMIT) - self._size) <= 0:
            return
        *lines, _ = os.pread(self.descriptor, new, self._size).split(b"\n")
        for line in lines:
            self._size += len(line) + 1
            with suppress(ValueError, TypeError, AttributeError, RecursionError):  # not a member's file
                fields = json.loads(line)
                self.node_ids += map(NodeId.parse, fields.get("node_ids", ()))
                self.fields |= fields

    def seed(self) -> Endpoint | None:
        with suppress(EndpointError):
            return Endpoint.parse(str(self.fields.get("endpoint"))) if self.fields.get("seed") else None
        return None


class Registration:
    """One member's file in a directory, and what it has learned from the others. A seed provider.

    It reads and writes on the library's thread, as the state file does: the directory is on a local disk.
    """

    def __init__(self, path: Path, cluster_name: str | None) -> None:
        self.ended = BoundedDict[NodeId, None](ENDED_LIMIT)
        """The node ids of members that have ended for good, as of the last look-up."""
        self._path = path
        self._cluster_name = cluster_name
        self._entries: dict[str, _Entry] = {}
        self._dead: dict[str, None] = {}
        self._name = ""
        self._locks: list[int] = []
        """This member's file, and earlier ones that were deleted: the others may still have them open."""
        self._lines = b""
        self._is_seed = False
        self._node_ids: tuple[NodeId, ...] = ()

    def register(self, me: Endpoint) -> None:
        """Create this member's file. Raises :class:`BindError`."""
        self._name = f"{wall_clock_ns():020d}-{environment().random.getrandbits(32):08x}{SUFFIX}"
        self._lines = _line(endpoint=str(me), cluster_name=self._cluster_name, machine=_machine())
        try:
            self._scan()
            if not self._entries:  # nobody is left to learn of these ends
                self._delete_dead(0.0)
            self._create()
        except OSError as error:
            raise BindError(
                f"cannot register in the directory {self._path}: {error}; give one on a local disk that this "
                "user may write"
            ) from error

    def update(self, node_ids: tuple[NodeId, ...], *, is_seed: bool) -> None:
        """Record the node ids that end with this process, before any other member hears of them."""
        if (node_ids, is_seed) != (self._node_ids, self._is_seed) and self._locks:
            self._node_ids, self._is_seed = node_ids, is_seed
            line = _line(node_ids=[str(node_id) for node_id in node_ids], seed=is_seed)
            self._lines += line
            for descriptor in self._locks:
                os.write(descriptor, line)

    async def __call__(self) -> list[Endpoint]:
        """Return the living voters, the oldest first."""
        if self._locks and not (self._path / self._name).exists():
            self._create()  # somebody has emptied the directory
        self._scan()
        self._delete_dead(KEPT_DEAD)
        entries = [entry for _, entry in sorted(self._entries.items())]
        ours = [one for one in entries if self._cluster_name in (None, one.fields.get("cluster_name"))]
        return list(dict.fromkeys(seed for entry in ours if (seed := entry.seed()) is not None))

    def close(self) -> None:
        """Release the lock. Call it when the member can send nothing more."""
        for entry in self._entries.values():
            _close(entry.descriptor)
        self._entries.clear()
        while self._locks:
            _close(self._locks.pop(), unlock=True)

    def _create(self) -> None:
        import fcntl

        self._path.mkdir(mode=0o700, parents=True, exist_ok=True)
        # locked before it gets its name, so that it never seems dead
        hidden = self._path / f".{self._name}.new"
        self._locks.append(descriptor := _open(hidden, os.O_WRONLY | os.O_CREAT | os.O_EXCL))
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            os.write(descriptor, self._lines)
            hidden.rename(self._path / self._name)
        except OSError:
            _close(self._locks.pop())
            hidden.unlink(missing_ok=True)
            raise

    def _scan(self) -> None:
        """Open the new files, and note the members that have ended."""
        try:
            with os.scandir(self._path) as files:
                names = [file.name for file in files if file.name.endswith(SUFFIX) and file.is_file()]
        except FileNotFoundError:
            names = []
        self._dead = {name: None for name in names if name in self._dead}
        for name in names:
            if name not in self._entries and name not in self._dead:
                with suppress(FileNotFoundError):
                    self._entries[name] = _Entry(_open(self._path / name, os.O_RDONLY))
        for name, entry in list(self._entries.items()):
            is_alive = entry.is_locked()
            entry.read()  # afterwards, so that an ended member's last node id is among them
            if is_alive:
                continue
            _close(self._entries.pop(name).descriptor)
            self._dead[name] = None
            # a network file system also frees the lock of a machine that is only cut off
            if entry.fields.get("machine") == _machine():
                for node_id in entry.node_ids:
                    self.ended[node_id] = None

    def _delete_dead(self, age: float) -> None:
        for name in self._dead:
            with suppress(OSError):
                # the name's time tells a member's file from any other
                is_ours = name[:20].isdigit() and name[20:21] == "-"
                if is_ours and (not age or (self._path / name).stat().st_mtime < wall_clock_ns() / 1e9 - age):
                    (self._path / name).unlink()


def _line(**fields: object) -> bytes:
    return json.dumps(fields).encode() + b"\n"


@cache
def _machine() -> str:
    """Return the identity of the running kernel, which its containers share."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
    except OSError:
        return os.uname().nodename


def _open(path: Path, flags: int) -> int:
    _descriptors.add(descriptor := os.open(path, flags, 0o644))
    return descriptor


def _close(descriptor: int, *, unlock: bool = False) -> None:
    import fcntl

    if descriptor in _descriptors:
        _descriptors.remove(descriptor)
        try:
            if unlock:  # closing is not enough while a child that is just starting shares the descriptor
                fcntl.flock(descriptor, fcntl.LOCK_UN)
        finally:
            os.close(descriptor)


def _close_in_child() -> None:
    while _descriptors:
        os.close(_descriptors.pop())


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_in_child)
