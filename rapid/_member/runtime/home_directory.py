"""Resolves a seed directory below ``~``. Releases up to 0.3.0 read ``~`` as a folder with that name.

An upgraded worker must join the older ones in that folder. If a service still ends up in both places, as
after a downgrade of one worker, its members log an error.
"""

from __future__ import annotations

import logging
import os
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

from rapid._base.log import log
from rapid._member.runtime.directory import Registration
from rapid._member.runtime.seeds import Directory
from rapid.overlay.member import Endpoint


@dataclass(frozen=True, kw_only=True)
class HomeDirectory(Directory):
    """A seed directory whose path starts with ``~``, which normally means the user's home.

    With ``is_relative``, it means a folder literally named ``~``, as in releases up to 0.3.0.
    """

    other: Path
    """The path under the other reading of ``~``."""

    def locate(self, cluster_name: str | None) -> HomeDirectory:
        """Choose whether ``~`` in the seed directory's path means the home, or a folder with that name.

        Prefer the directory in which members run, then the one that exists, then the home.
        """
        if self.is_relative or not os.path.isdir(self.other) or _has_members(self.path, cluster_name):
            return self
        if os.path.isdir(self.path) and not _has_members(self.other, cluster_name):
            return self
        return replace(self, path=self.other, other=self.path, is_relative=True)

    def open(self, cluster_name: str | None) -> Registration:
        if cluster_name is None:
            return Registration(self.locate(None).path, None)
        if self.is_relative:
            log.warning("the directory depends on the working directory", path=str(self.path))
        return _WatchfulRegistration(self.path, cluster_name, self.other)


class _WatchfulRegistration(Registration):
    def __init__(self, path: Path, cluster_name: str, other: Path) -> None:
        super().__init__(path, cluster_name)
        self._other = other
        self._is_split = False

    async def __call__(self) -> list[Endpoint]:
        was_split = self._is_split
        self._is_split = _has_members(self._other, self._cluster_name) and (
            os.path.realpath(self._other) != os.path.realpath(self._path)  # noqa: ASYNC240 - a local disk
        )
        if self._is_split and not was_split:
            log.report(
                logging.ERROR,
                "this service has a second cluster in another directory",
                path=str(self._other),
                remedy=f"restart its members with the absolute path {self._path}",
            )
        return await super().__call__()


class _Reader(Registration):
    def has_members(self) -> bool:
        self._scan()
        return bool(self._ours())


def _has_members(path: Path, cluster_name: str | None) -> bool:
    try:
        with closing(_Reader(path, cluster_name)) as reader:
            return reader.has_members()
    except OSError:  # no worker of this user can have registered there
        return False
