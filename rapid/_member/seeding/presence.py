"""Shows which clusters have a living process in a directory, even after somebody has deleted its files.

A process read-locks one byte for each cluster in which it may have a lease. The byte lies in the directory
itself and in each folder above it, so a deleted directory hides nobody. No data is written there, and nobody
can wait for such a lock, because a folder cannot be locked for writing.
"""

import os
from pathlib import Path

from xxhash import xxh64_intdigest

from rapid._base.system.range_locks import is_range_locked, open_folder, share_byte, unlock_file

BITS = 31
"""The number of bits in a lock's offset that identify the service. As many again identify the cluster."""
FIXED_LINKS = ("/var/run", "/var/lock")


class Presence:
    """Locks the seed directory and its parents, to show other processes which clusters this one is in.

    Each cluster corresponds to one locked byte. The methods raise OSError if the system lacks such locks.
    """

    def __init__(self, path: Path, cluster_name: str) -> None:
        self._path = Path(os.path.realpath(path))
        self._is_linked = _has_link(path)
        self._cluster_name = cluster_name
        self._ranges: dict[int, int] = {}
        """The offset at which this service's bytes begin, by the file descriptor of each folder."""
        self._clusters: set[int] = set()

    def enter(self, cluster_id: str, *, leaves_others: bool) -> None:
        """Take the folder locks that show that this process is in a cluster.

        With ``leaves_others``, release the locks for its earlier clusters.
        """
        if not self._ranges:
            self._open()
        cluster = _hash(cluster_id)
        earlier = self._clusters - {cluster} if leaves_others else set()
        self._clusters = (self._clusters - earlier) | {cluster}
        for descriptor, start in self._ranges.items():
            share_byte(descriptor, start + cluster, locked=True)
            for one in earlier:
                share_byte(descriptor, start + one, locked=False)

    def is_only(self, cluster_id: str) -> bool:
        """Return whether no process of this service, including this one, holds a lock for another cluster."""
        if self._is_linked:  # the link's earlier target may have the locks and marks of a living cluster
            return False
        cluster = _hash(cluster_id)
        return self._clusters == {cluster} and not any(
            is_range_locked(descriptor, start, start + cluster)
            or is_range_locked(descriptor, start + cluster + 1, start + (1 << BITS))
            for descriptor, start in self._ranges.items()
        )

    def close(self) -> None:
        while self._ranges:
            unlock_file(self._ranges.popitem()[0])

    def _open(self) -> None:
        for folder in (self._path, *self._path.parents):
            try:
                descriptor = open_folder(folder)
            except PermissionError:  # a home directory may allow only to pass through
                if folder == self._path:
                    raise
            else:
                self._ranges[descriptor] = (
                    _hash(f"{self._path.relative_to(folder)}/{self._cluster_name}") << BITS
                )


def _has_link(path: Path) -> bool:
    """Return whether a path passes a symbolic link that a deployment may switch."""
    return any(os.path.islink(one) and str(one) not in FIXED_LINKS for one in (path, *path.parents))


def _hash(text: str) -> int:
    return xxh64_intdigest(os.fsencode(text)) % (1 << BITS)
