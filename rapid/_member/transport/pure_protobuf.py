"""Warns when protobuf runs without compiled code: it has no such wheels for musl and free-threaded Python."""

from functools import cache

from google.protobuf.internal import api_implementation

from rapid._base.log import log

PURE_PROTOBUF = "protobuf is running in pure Python"
"""The event in the log, once for each process: messages take about ten times the CPU time."""


@cache
def warn_of_pure_protobuf() -> None:
    """Log a warning, once, when this process uses the slow implementation of protobuf in pure Python."""
    if api_implementation.Type() == "python":
        log.warning(
            PURE_PROTOBUF,
            consequence="reading and writing messages takes about ten times the CPU time",
            remedy="protobuf has compiled wheels for glibc, macOS and Windows; use an image with glibc",
        )
