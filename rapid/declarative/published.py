"""The two agreed values of a placement: the plan, and the progress of planning.

The plan is large and changes only when a shard moves. The progress is small and changes with each request.
"""

import json
import zlib
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any

from rapid.declarative.errors import DataError, Infeasible, SolveTimeout
from rapid.errors import RapidError, StateError
from rapid.overlay.agreed_values import VALUE_LIMIT, Value
from rapid.views.view import View

FORMAT = 1
"""The first byte of both values. State files store them, so a new layout needs a new number."""
MESSAGE_LIMIT = 1000
"""The maximum number of characters of an error message that are published."""

type Owners = Mapping[Any, str]
"""The endpoint of each shard."""


def _encode(content: object) -> bytes:
    text = json.dumps(content, separators=(",", ":"), default=lambda data: {"hex": data.hex()})
    return bytes([FORMAT]) + zlib.compress(text.encode())


def _decode(value: Value) -> Any:
    if value.data[:1] != bytes([FORMAT]):
        raise StateError(f"{value.name!r} was written in a newer format: upgrade rapid-membership")
    return json.loads(zlib.decompress(value.data[1:]))


def encode_plan(owners: Owners) -> bytes:
    """Return the bytes of a plan. Raises :class:`DataError` if they exceed the limit of an agreed value."""
    members = {member: at for at, member in enumerate(sorted(set(owners.values())))}
    data = _encode([list(members), list(owners), [members[member] for member in owners.values()]])
    if len(data) > VALUE_LIMIT:
        raise DataError(
            f"the plan of {len(owners)} shards needs {len(data)} bytes, and the limit is {VALUE_LIMIT}: use"
            " fewer shards or shorter names"
        )
    return data


def decode_plan(value: Value | None) -> Owners:
    """Return the owners in a plan; none if there is no plan."""
    members, shards, owners = ([], [], []) if value is None else _decode(value)
    return {_decode_shard(shard): members[at] for shard, at in zip(shards, owners, strict=True)}


def _decode_shard(shard: Any) -> Any:
    if isinstance(shard, list):
        return tuple(map(_decode_shard, shard))
    return bytes.fromhex(shard["hex"]) if isinstance(shard, dict) else shard


@dataclass(frozen=True)
class Progress:
    """How many new plans were requested through ``replan``, and the outcome of the leader's last attempt."""

    requested: int = 0
    """The number of calls of ``replan``."""
    answered: int = 0
    """The value of ``requested`` when the leader began its last attempt."""
    inputs: str = ""
    """The fingerprint of the members in the last attempt."""
    revision: int = 0
    """The revision of the plan after the last attempt."""
    failure: list[Any] | None = None
    """The error of the last attempt, as :func:`encode_error` returns it."""

    def encode(self) -> bytes:
        """Serialise the count of plan requests and the last outcome, to publish them as an agreed value."""
        return _encode(asdict(self))

    @classmethod
    def decode(cls, value: Value | None) -> Progress:
        """Read the count of plan requests and the last outcome from an agreed value; defaults for None."""
        return cls() if value is None else cls(**_decode(value))


def encode_error(error: Exception) -> list[Any]:
    """Return the form in which an error reaches the other members."""
    if isinstance(error, Infeasible):
        constraints, *others = error.__reduce__()[1]
        return ["Infeasible", list(constraints), *others]
    if isinstance(error, DataError | SolveTimeout | StateError):
        return [type(error).__name__, str(error)[:MESSAGE_LIMIT]]
    return ["StateError", f"{type(error).__name__}: {error}"[:MESSAGE_LIMIT]]


def decode_error(failure: list[Any]) -> RapidError:
    """Return the error that the leader has published."""
    kind, first, *others = failure
    if kind == "Infeasible":
        return Infeasible(tuple(first), *others)
    return {"DataError": DataError, "SolveTimeout": SolveTimeout}.get(kind, StateError)(first)


class Published:
    """Reads a placement's plan, and the status of the leader's planning, from a view's agreed values."""

    def __init__(self, name: str) -> None:
        self.plan_name = f"placement/plan/{name}"
        self.progress_name = f"placement/progress/{name}"
        self._decoded: tuple[Value | None, Owners] = (None, {})

    def plan(self, view: View) -> Value | None:
        """Return the agreed value that holds the encoded shard assignment in this view, or None."""
        return view.agreed_values.get(self.plan_name)

    def owners(self, view: View) -> Owners:
        """Return the endpoint of each shard. It depends on the view alone, so all members agree."""
        value, decoded = self.plan(view), self._decoded
        if value != decoded[0]:
            decoded = self._decoded = value, decode_plan(value)
        return decoded[1]

    def progress(self, view: View) -> Progress:
        """Return the count of plan requests and the outcome of the leader's last attempt, as of a view."""
        return Progress.decode(view.agreed_values.get(self.progress_name))
