"""The messages between the grantor and a member's ``rapid.locks`` context.

Each is a JSON array of its fields, in their order here. These bytes are released: a claim may get further
fields, which readers ignore, and any other change needs another service name.
"""

import json
from collections.abc import Sequence
from typing import Any, NamedTuple

from rapid.errors import WireError

PARK = 2.0
"""Seconds for which a member holds a poll when nothing changes. A longer silence means a failure."""
BUSY = "busy"
"""The refusal of a non-waiting request for a held lock. Any other refusal describes an overload."""

type Stamp = tuple[int, int]
"""A session number or fencing token: the grantor's view version, and the next value of its counter."""
type Verdict = Stamp | str
"""The token of a grant, or the reason for a refusal."""

_STAMP_LIMIT = 1 << 64
"""A fencing token has eight bytes for each number."""


class Poll(NamedTuple):
    """The grantor's call to a member. It delivers grants and refusals, and may ask for a :class:`Report`."""

    identity: tuple[str, str]
    """The cluster id and the addressee's node id, in hex: another process may have taken its address."""
    session: Stamp
    polls: bool
    """Whether the grantor asks for a report. Otherwise the response is empty and immediate."""
    verdicts: Sequence[tuple[int, Verdict]]
    """The grants and refusals, each with the number of the claim that it answers."""

    def encode(self) -> bytes:
        return _encode(self).encode()

    @classmethod
    def decode(cls, data: bytes) -> Poll:
        """Return the request in these bytes, or raise :class:`WireError`."""
        match _parse(data):
            case [[str(cluster_id), str(node_id)], session, bool(polls), list(verdicts)]:
                return cls(
                    (cluster_id, node_id), _read_stamp(session), polls, [*map(_read_verdict, verdicts)]
                )
        raise WireError("call")


class Listed(NamedTuple):
    """A lock that a member holds or waits for, as listed in its report to the grantor."""

    number: int
    name: str
    limit: int
    waits: bool
    """Whether the request waits while the lock is held, instead of being refused."""
    holds: bool


class Report(NamedTuple):
    """A member's response to the grantor's poll: the locks that it holds, waits for or has released."""

    is_whole: bool
    """Whether the report lists all claims, as a session's first does. Later ones list only new claims."""
    ended: Sequence[int]
    """The numbers of the claims that were released or withdrawn."""
    claims: Sequence[Listed]

    def encode(self) -> bytes:
        return _encode(self).encode()

    @classmethod
    def decode(cls, data: bytes) -> Report:
        """Return the report in these bytes, or raise :class:`WireError`."""
        match _parse(data):
            case [bool(is_whole), list(ended), list(claims)] if {*map(type, ended)} <= {int}:
                return cls(is_whole, ended, [*map(_read_claim, claims)])
        raise WireError("call")


# messages have no cycles, and the check would cost each grant a dictionary
_encode = json.JSONEncoder(check_circular=False).encode
_decode = json.JSONDecoder().raw_decode


def _parse(data: bytes) -> Any:
    try:
        value, end = _decode(text := data.decode())
    except (ValueError, RecursionError) as error:
        raise WireError("call") from error
    if end != len(text):
        raise WireError("call")
    return value


def _read_stamp(value: Any) -> Stamp:
    if type(value) is list and len(value) == 2:
        version, serial = value
        if type(version) is type(serial) is int and 0 <= version < _STAMP_LIMIT and 0 < serial < _STAMP_LIMIT:
            return version, serial
    raise WireError("call")


def _read_verdict(row: Any) -> tuple[int, Verdict]:
    if type(row) is list and len(row) == 2 and type(row[0]) is int:
        return row[0], row[1] if type(row[1]) is str else _read_stamp(row[1])
    raise WireError("call")


def _read_claim(row: Any) -> Listed:
    # the table could never serve a limit below 1, which would block the name for all later claims
    if type(row) is list and [*map(type, row[:5])] == [int, str, int, bool, bool] and row[2] >= 1:
        return Listed._make(row[:5])
    raise WireError("call")
