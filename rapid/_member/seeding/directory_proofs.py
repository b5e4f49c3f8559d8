"""Proves from a directory's file locks that no other cluster is working, so that work need not be delayed.

docs/internals/ownership.md has the rules, under "With a directory".
"""

import os
from contextlib import suppress
from math import ceil, inf
from pathlib import Path

from xxhash import xxh64_hexdigest

from rapid._base.concurrency.originals import Lock
from rapid._base.log import log
from rapid._base.system.files import find_machine
from rapid._member.process.clock import clock
from rapid._member.seeding.directory import Registration
from rapid._member.seeding.presence import Presence
lazy from rapid.overlay.member import ClusterId
lazy from rapid.protocol.outputs import Installed


class DirectoryProofs:
    """Uses file locks in the seed directory to prove that no other cluster is doing exclusive work.

    A new cluster with that proof need not wait for old leases to expire. If work may run that no lock
    reveals, an empty file, the *mark*, says so. The mark must exist before that work begins.
    """

    def __init__(self, registration: Registration, path: Path, cluster_name: str) -> None:
        self.leased_until = -inf
        """The end of this member's last lease."""
        self._registration = registration
        self._path = path
        self._presence = Presence(path, cluster_name)
        self._lasting_mark = f"{xxh64_hexdigest(cluster_name.encode())}.unproven"
        # the name of a temporary mark contains a time of the machine's clock, which restarts at each boot
        self._brief_mark = f"{xxh64_hexdigest(f'{find_machine()} {cluster_name}'.encode())}.until-"
        self._lock = Lock()
        self._cluster_id = ""
        self._is_shown = self._is_outlived = self._is_marked = False

    def follow(self, event: Installed) -> None:
        """Take the file lock that marks this process as a member of the view's cluster.

        Call this before any lease is requested or granted.

        If a member has joined that has no file in the seed directory, leave a mark that makes new clusters
        wait.
        """
        configuration, cut, knows = event.configuration, event.cut, self._registration.knows
        if (cluster_id := str(configuration.cluster_id)) != self._cluster_id:
            self._cluster_id, self._is_shown = cluster_id, False
            with suppress(OSError):  # the others cannot lock either, or read the failure from is_shown
                self._presence.enter(cluster_id, leaves_others=clock() >= self.leased_until)
                self._is_shown = True
            self._registration.state(is_shown=self._is_shown)
        if cut is not None:
            has_outsider = not all(knows(cut.joined))
        else:  # the member that admitted an outsider has left the mark, unless all others are outsiders
            has_outsider = configuration.size > 1 and sum(knows(configuration.members)) <= 1
        if has_outsider:
            self._mark("a member has joined by address")

    def is_only_cluster(self, cluster_id: ClusterId) -> bool:
        """Return whether no other cluster can be doing exclusive work.

        Each process takes its own lock before it checks, so of two clusters at least one sees the other.
        """
        try:
            is_only = self._is_shown and self._presence.is_only(str(cluster_id))
            # in this order: a member that closes leaves its mark first, and then frees its locks
            return is_only and self._registration.are_all_shown() and not self._has_mark()
        except OSError:
            return False

    def _mark(self, reason: str) -> None:
        """Leave a permanent file in the directory that makes new clusters wait for old leases to expire."""
        if not self._is_marked:
            self._is_marked = True
            if self._create(path := self._path / self._lasting_mark):
                log.info(
                    "new clusters of this directory will wait for earlier leases",
                    reason=reason,
                    path=str(path),
                )

    def share_deadline(self) -> None:
        """Record in the seed directory that this member's work may outlive its process. Thread-safe.

        Another process does that work until the lease ends, so this member's exit proves nothing.
        """
        if not self._is_outlived:
            with self._lock:
                self._mark("another process enforces the deadline of a lease")
                self._registration.state(outlives=True)
                self._is_outlived = True

    def close(self, *, works_on: bool) -> None:
        """Release all locks. With ``works_on``, first record that work may run until the lease expires."""
        with self._lock:
            try:
                if works_on and clock() < self.leased_until:
                    self._registration.state(outlives=True)
                    self._create(self._path / f"{self._brief_mark}{ceil(self.leased_until)}")
            finally:
                self._presence.close()
                self._registration.close()

    def _create(self, path: Path) -> bool:
        """Create an empty marker file in the seed directory, and return whether it is new."""
        try:
            self._path.mkdir(mode=0o700, parents=True, exist_ok=True)
            path.touch(0o644, exist_ok=False)
        except FileExistsError:
            return False
        except OSError as error:
            log.error("a mark cannot be left in the directory", path=str(path), reason=str(error))
            return False
        return True

    def _has_mark(self) -> bool:
        for name in os.listdir(self._path):
            until = name.removeprefix(self._brief_mark)
            if name == self._lasting_mark:
                return True
            if until != name and until.isdecimal():
                if clock() < int(until):
                    return True
                with suppress(OSError):
                    (self._path / name).unlink()
        return False
