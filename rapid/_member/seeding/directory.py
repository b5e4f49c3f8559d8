"""Seeds that register themselves in a directory, where a file lock shows who is alive.

Each member has a file, named by its time of registration, and locks it for as long as it runs. The file has
one JSON object on each line; later lines add a node id, or change whether the member is a seed. A seed
touches its file at each ``HEARTBEAT``, because a suspended process keeps its lock.

The files of processes that have exited are deleted after a minute.
"""

import asyncio
import json
import logging
import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, override

from rapid._base.log import log
from rapid._base.system.files import LockedFile, WatchedFile, describe_owner, find_machine, find_network
from rapid._member.parsing import is_loopback
from rapid._member.process.clock import wall_clock_ns
from rapid._member.process.environment import environment
from rapid.errors import BindError, EndpointError
from rapid.overlay.bounded import BoundedDict
from rapid.overlay.member import Endpoint, Member, NodeId, as_endpoint
lazy from rapid.views.view import View

SUFFIX = ".member"
FORMAT = 2
"""The version of the format of a member's file. From 2 on, the file says whether the member's exclusive work
may continue after its lock is released."""
KEPT_DEAD = 60.0
"""Seconds for which an exited member's file is kept after its last change, so that the others can read it."""
ENDED_LIMIT = 4096
"""The most node ids of exited members that a member remembers."""
SIZE_LIMIT = 1 << 20
LINES_LIMIT = 20_000
"""The most lines that are read from one file. A file that a member wrote reaches ``SIZE_LIMIT`` first."""
MALFORMED_LIMIT = 16
"""Malformed lines after which the rest of a file is skipped."""
HEARTBEAT = 2.0
"""Seconds between the updates of a seed's modification time."""
STALE_AFTER = 3 * HEARTBEAT
"""Seconds without a heartbeat after which a seed is listed last, so that another seed founds the cluster."""


class _Entry:
    """A reader of one member's file in the seed directory.

    It keeps the file open, so that a deletion is not mistaken for the member's exit.
    """

    def __init__(self, path: Path) -> None:
        self.file = WatchedFile(path)
        self.fields: dict[str, Any] = {}
        self.node_ids: list[NodeId] = []
        self.is_malformed = False
        """Whether any content was skipped. The file then cannot prove that its member's work has ended."""
        self._path = path
        self._size = self._lines = self._malformed = 0

    def read(self) -> None:
        """Parse the lines that were appended to the file since the last call."""
        size = self.file.stat().st_size
        if (new := min(size, SIZE_LIMIT) - self._size) <= 0:
            return
        *lines, rest = self.file.read(self._size, new).split(b"\n", LINES_LIMIT - self._lines)
        for line in lines:
            self._size += len(line) + 1
            self._lines += 1
            if not self._take(line):
                self._malformed += 1
                self._report(f"line {self._lines} is not the record of a member")
                if self._malformed >= MALFORMED_LIMIT:
                    break
        is_huge = size > SIZE_LIMIT or self._lines >= LINES_LIMIT or len(rest) > SIZE_LIMIT // 16
        if is_huge or self._malformed >= MALFORMED_LIMIT:
            self._size = SIZE_LIMIT
            self._report("it is too large")
        elif not self._lines:  # a member's file has its first line before it has its name
            self._report("it has no complete line")

    def _take(self, line: bytes) -> bool:
        """Parse one line into ``fields`` and ``node_ids``, and return whether it is valid."""
        try:
            fields = json.loads(line)
            node_ids = [NodeId.parse(one) for one in fields.get("node_ids", ())]
            if "endpoint" in fields:
                Endpoint.parse(fields["endpoint"])
        except EndpointError, ValueError, TypeError, AttributeError, RecursionError:
            return False
        self.node_ids += node_ids
        self.fields |= fields
        return bool(fields)

    def _report(self, reason: str) -> None:
        if not self.is_malformed:
            self.is_malformed = True
            log.report(logging.WARNING, "a malformed file is skipped", path=str(self._path), reason=reason)

    def is_stale(self) -> bool:
        """Return whether the member's heartbeat has stopped. A file without one is never stale."""
        return "beats" in self.fields and self.file.stat().st_mtime < wall_clock_ns() / 1e9 - STALE_AFTER

    def seed(self) -> Endpoint | None:
        with suppress(EndpointError):
            return as_endpoint(str(self.fields.get("endpoint"))) if self.fields.get("seed") else None
        return None


class _Files:
    """This process's locked file in a directory, and readers of all files with the same suffix."""

    def __init__(self, path: Path, cluster_name: str | None, suffix: str) -> None:
        self._path = path
        self._cluster_name = cluster_name
        self._suffix = suffix
        self._entries: dict[str, _Entry] = {}
        self._dead: dict[str, None] = {}
        self._unreadable: dict[str, None] = {}
        self._name = ""
        self._locks: list[LockedFile] = []
        """This member's file, and earlier ones that were deleted: the others may still have them open."""
        self._lines = b""

    def close(self) -> None:
        """Release this process's file lock. Call it only when the member can send no more messages."""
        self._close_entries()
        while self._locks:
            self._locks.pop().close()

    def _close_entries(self) -> None:
        for entry in self._entries.values():
            entry.file.close()
        self._entries.clear()

    def _prepare(self, **fields: object) -> None:
        self._name = f"{wall_clock_ns():020d}-{environment().random.getrandbits(32):08x}{self._suffix}"
        self._lines = _line(cluster_name=self._cluster_name, machine=find_machine(), **fields)

    def _ours(self) -> list[_Entry]:
        """Return the files of this cluster's running processes, the oldest first."""
        entries = [entry for _, entry in sorted(self._entries.items())]
        return [one for one in entries if self._cluster_name in (None, one.fields.get("cluster_name"))]

    def _explain(self, error: OSError) -> BindError:
        owner = describe_owner(self._path)
        return BindError(
            f"cannot register in the directory {self._path}{owner}: {error}; give one on a local disk that "
            "this user may write"
        )

    def _create(self) -> None:
        self._path.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._locks.append(LockedFile(self._path / self._name, self._lines))

    def _scan(self) -> list[_Entry]:
        """Open the new files in the directory, and return the entries whose process has exited since."""
        try:
            with os.scandir(self._path) as files:
                names = [file.name for file in files if file.name.endswith(self._suffix) and file.is_file()]
        except FileNotFoundError:
            names = []
        self._dead = {name: None for name in names if name in self._dead}
        self._unreadable = {name: None for name in names if name in self._unreadable}
        for name in names:
            if name not in self._entries and name not in self._dead:
                self._add_entry(name)
        freed = []
        for name, entry in list(self._entries.items()):
            is_alive = entry.file.is_locked()
            entry.read()  # afterwards, so that an ended member's last node id is among them
            if is_alive:
                continue
            self._entries.pop(name).file.close()
            self._dead[name] = None
            freed.append(entry)
        return freed

    def _add_entry(self, name: str) -> None:
        try:
            self._entries[name] = _Entry(self._path / name)
        except FileNotFoundError:
            pass
        except PermissionError:  # it may be alive, so it is not deleted
            if name not in self._unreadable:
                self._unreadable[name] = None
                log.warning("a file of another user is ignored", path=str(self._path / name))

    def _delete_dead(self, age: float) -> None:
        for name in self._dead:
            with suppress(OSError):
                # only a member's file has a name that begins with a timestamp
                is_ours = name[:20].isdigit() and name[20:21] == "-"
                if is_ours and (not age or (self._path / name).stat().st_mtime < wall_clock_ns() / 1e9 - age):
                    (self._path / name).unlink()


class Registration(_Files):
    """A seed provider that registers one member in a directory, and reads the other members' files.

    It reads and writes on the library's thread, as the state file does: the directory is on a local disk.
    """

    def __init__(self, path: Path, cluster_name: str | None, *, only_sends: bool = False) -> None:
        super().__init__(path, cluster_name, SUFFIX)
        self.ended = BoundedDict[NodeId, bool](ENDED_LIMIT)
        """The node ids of the members that had exited at the last look-up, each with whether its exclusive
        work has provably ended too."""
        self._has_doubtful_end = False
        """Whether a member has exited whose file proves nothing, such as one of another machine."""
        self.is_settled: Callable[[], bool] = lambda: False
        """Returns whether the member must stop looking for other clusters, and be its own only seed."""
        self._only_sends = only_sends
        self._me: list[Endpoint] = []
        self._is_seed = False
        self._node_ids: tuple[NodeId, ...] = ()
        self._heartbeat: asyncio.TimerHandle | None = None

    def register(self, me: Endpoint) -> None:
        """Create this member's file. Raises :class:`BindError`."""
        self._me = [me]
        self._prepare(format=FORMAT, endpoint=str(me), network=find_network(), beats=True)
        try:
            self._note_ends()
            self._require_one_network(me)
            if not self._entries:  # no running member still needs to read the files of exited ones
                self._delete_dead(0.0)
            self._create()
        except BindError:
            raise
        except OSError as error:
            raise self._explain(error) from error

    def update(self, node_ids: tuple[NodeId, ...], *, is_seed: bool) -> None:
        """Write this process's node ids, and whether it is a seed, to its file.

        Call it before any other member can hear of a new node id.
        """
        is_seed &= not self._only_sends
        if (node_ids, is_seed) != (self._node_ids, self._is_seed) and self._locks:
            self._node_ids, self._is_seed = node_ids, is_seed
            self.state(node_ids=[str(node_id) for node_id in node_ids], seed=is_seed)

    def state(self, **fields: object) -> None:
        """Append these fields to this member's file, as one line of JSON."""
        self._lines += (line := _line(**fields))
        for file in tuple(self._locks):
            file.append(line)

    def knows(self, members: Iterable[Member]) -> Iterator[bool]:
        """Yield for each member whether it is or was registered in this directory."""
        endpoints = None
        for member in members:
            if endpoints is None:
                self._note_ends()
                endpoints = {entry.fields.get("endpoint") for entry in self._ours()}
            yield str(member.endpoint) in endpoints or member.node_id in self.ended

    def has_stopped_work(self, node_id: NodeId) -> bool:
        """Return whether the directory proves that a member has exited and its work has stopped."""
        if node_id not in self.ended:
            self._note_ends()
        return self.ended.get(node_id, False)

    def are_all_shown(self) -> bool:
        """Return whether every process seen in the seed directory reveals its cluster through a file lock.

        Only then does the absence of such a :class:`Presence` lock prove that no other cluster is running.
        """
        self._note_ends()
        return not (self._has_doubtful_end or self._unreadable) and all(map(_is_provable, self._ours()))

    async def __call__(self) -> list[Endpoint]:
        """Return the living voters, the oldest first, and the suspended ones last."""
        if self._locks and not (self._path / self._name).exists():
            self._create()  # somebody has emptied the directory
        if self._is_seed and self._heartbeat is None:
            self._beat()
        self._note_ends()
        self._delete_dead(KEPT_DEAD)
        if self.is_settled():
            return self._me
        entries = sorted(self._ours(), key=_Entry.is_stale)
        return list(dict.fromkeys(seed for entry in entries if (seed := entry.seed()) is not None))

    @override
    def close(self) -> None:
        if self._heartbeat is not None:
            self._heartbeat.cancel()
        super().close()

    def has_voter_of(self, view: View) -> bool:
        """Return whether any living seed is a member of this view."""
        self._note_ends()
        for entry in self._ours():
            # a member with a state file records no node id
            member = (seed := entry.seed()) and view.member(seed)
            if member and str(member.node_id) in (entry.fields.get("node_ids") or [str(member.node_id)]):
                return True
        return False

    def _beat(self) -> None:
        now = wall_clock_ns()
        for file in self._locks:
            with suppress(OSError):
                file.touch(now)
        self._heartbeat = asyncio.get_running_loop().call_later(HEARTBEAT, self._beat)

    def _note_ends(self) -> None:
        for entry in self._scan():
            if entry.fields.get("cluster_name") == self._cluster_name:
                self._has_doubtful_end |= not _is_provable(entry)
            # a network file system also frees the lock of a machine that is only cut off
            if entry.fields.get("machine") == find_machine():
                for node_id in entry.node_ids:
                    self.ended[node_id] = _is_provable(entry) and not entry.fields.get("outlives")

    def _require_one_network(self, me: Endpoint) -> None:
        """Refuse to wait for seeds that no attempt can reach: each network namespace has its own loopback."""
        network = find_network()
        for entry in self._ours():
            theirs, seed = entry.fields.get("network"), entry.seed()
            is_apart = (
                theirs and network not in (None, theirs) and entry.fields.get("machine") == find_machine()
            )
            if seed is not None and is_apart and (is_loopback(seed.host) or is_loopback(me.host)):
                raise BindError(
                    f"the member {seed} of the directory {self._path} is in another network namespace, and "
                    f"this one at {me} cannot talk to it over loopback; let the containers share a network "
                    'namespace, or listen on "0.0.0.0:0" with advertise="auto" in all of them'
                )


class Claim(_Files):
    """A file in the seed directory, in which a process publishes JSON fields for as long as it runs."""

    def __init__(self, path: Path, cluster_name: str) -> None:
        super().__init__(path, cluster_name, ".claim")

    def make(self, **fields: object) -> list[dict[str, Any]]:
        """Write these fields into a file of the shared directory, and return those of all such files.

        It writes before it reads, so of two processes at least one sees the other. Raises :class:`BindError`.
        """
        self._prepare(**fields)
        try:
            self._create()
            self._scan()
            self._delete_dead(0.0)
            return [entry.fields for entry in self._ours()]
        except OSError as error:
            raise self._explain(error) from error
        finally:
            self._close_entries()


def _is_provable(entry: _Entry) -> bool:
    if entry.is_malformed:
        return False
    fields = entry.fields
    is_here = fields.get("machine") == find_machine()
    return is_here and isinstance(fields.get("format"), int) and fields.get("is_shown", True) is True


def _line(**fields: object) -> bytes:
    return json.dumps(fields).encode() + b"\n"
