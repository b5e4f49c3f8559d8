"""Converts a message field by field, with one table of the fields' types.

A field has the same name in its dataclass and in rapid.proto. A field of a listed type needs no further code.
"""

from collections.abc import Callable
from dataclasses import fields
from enum import IntEnum
from functools import partial
from typing import Any, NamedTuple

from rapid.detection.alert import AlertReason
from rapid.errors import WireError
from rapid.overlay.cut import Cut, CutDigest
from rapid.overlay.member import ClusterId, Endpoint, Identifier, Member, NodeId
from rapid.proto import rapid_pb2 as pb
from rapid.proto import values
from rapid.proto.values import bounded, read_identifier
from rapid.protocol.messages import CUTS_LIMIT, JOINERS_LIMIT, EmbargoNotice, JoinCause, JoinStatus


class Form(NamedTuple):
    """How to write a value, and how to validate and read it. None leaves the value as it is."""

    wire: str
    """The field's type in rapid.proto; alternatives are separated by ``|``."""
    write: Callable[[Any], Any] | None = None
    read: Callable[[Any], Any] | None = None
    is_optional: bool = False
    """Whether an absent field stands for None."""


def _identifier(kind: type[Identifier]) -> Form:
    return Form("bytes", read=partial(read_identifier, kind))


def _identifier_or_none(kind: type[Identifier]) -> Form:
    return Form("bytes", read=lambda raw: read_identifier(kind, raw) if raw else None)


def _enumeration(kind: type[IntEnum]) -> Form:
    """Return the form of an enumeration whose unknown values make the message invalid."""

    def read(number: int) -> IntEnum:
        try:
            return kind(number)
        except ValueError as error:
            raise WireError(values.NUMBER) from error

    return Form("uint32", read=read)


def _repeated(wire: str, write: Callable[[Any], Any], read: Callable[[Any], Any], limit: int) -> Form:
    return Form(f"repeated {wire}", partial(map, write), lambda raw: tuple(map(read, bounded(raw, limit))))


BY_TYPE: dict[object, Form] = {
    bool: Form("bool"),
    bool | None: Form("bool", is_optional=True),
    int: Form("uint32|uint64|fixed64"),
    float: Form("double", read=values.read_duration),
    float | None: Form("double", read=values.read_duration, is_optional=True),
    NodeId: _identifier(NodeId),
    NodeId | None: _identifier_or_none(NodeId),
    ClusterId: _identifier(ClusterId),
    ClusterId | None: _identifier_or_none(ClusterId),
    CutDigest: _identifier(CutDigest),
    JoinStatus: _enumeration(JoinStatus),
    JoinCause: Form("uint32", read=lambda raw: JoinCause(raw) if raw in JoinCause else JoinCause.OTHER),
    AlertReason: Form("uint32", read=values.read_reason),
    Endpoint: Form("Endpoint", values.endpoint, values.read_endpoint),
    Endpoint | None: Form("Endpoint", values.endpoint, values.read_endpoint, is_optional=True),
    Member: Form("Member", values.member, values.read_member),
    Member | None: Form("Member", values.member, values.read_member, is_optional=True),
    Cut | None: Form("Cut", values.cut, values.read_cut, is_optional=True),
    EmbargoNotice | None: Form("EmbargoNotice", values.embargo, values.read_embargo, is_optional=True),
    tuple[Endpoint, ...]: _repeated("Endpoint", values.endpoint, values.read_endpoint, values.RING_LIMIT),
    tuple[Member, ...]: _repeated("Member", values.member, values.read_member, JOINERS_LIMIT),
    tuple[Cut, ...]: _repeated("Cut", values.cut, values.read_cut, CUTS_LIMIT),
}
BY_NAME: dict[tuple[str, object], Form] = {
    ("version", int): Form("uint64", read=values.read_version),
    ("have", int | None): Form("uint64", read=values.read_version, is_optional=True),
    ("cluster_name", str): Form("string", read=values.read_name),
    ("detail", str): Form("string", lambda text: text[: values.DETAIL_LIMIT], values.read_detail),
    ("applicant_passed", bool | None): Form("bool"),  # codec.py sends None as a second field
}
"""The fields whose type does not tell their limits."""


def forms_of(kind: type[Any]) -> dict[str, Form]:
    """Return the form of each field after ``sender``. Raises KeyError for a type that the table lacks."""
    _sender, *sent = fields(kind)
    return {field.name: BY_NAME.get((field.name, field.type)) or BY_TYPE[field.type] for field in sent}


class Converter[Kind]:
    """Converts one kind of message to and from the protobuf message of the same name."""

    def __init__(self, kind: type[Kind]) -> None:
        self._kind: Callable[..., Kind] = kind
        self._raw = getattr(pb, kind.__name__)
        forms = forms_of(kind)
        self._names = tuple(forms)
        self._writers = [(name, form.write) for name, form in forms.items() if form.write]
        self._readers = [
            (at, name, form.read, form.is_optional)
            for at, (name, form) in enumerate(forms.items())
            if form.read or form.is_optional
        ]

    def pack(self, message: Kind) -> Any:
        found = {name: getattr(message, name) for name in self._names}
        for name, write in self._writers:
            if found[name] is not None:
                found[name] = write(found[name])
        return self._raw(**found)

    def unpack(self, raw: Any, sender: Endpoint) -> Kind:
        """Return the message, or raise :class:`WireError` if a field is invalid."""
        found = [getattr(raw, name) for name in self._names]
        for at, name, read, is_optional in self._readers:
            if is_optional and not raw.HasField(name):
                found[at] = None
            elif read is not None:
                found[at] = read(found[at])
        return self._kind(sender, *found)
