"""The table of field types agrees with the messages' dataclasses and with rapid.proto.

mypy cannot check that, because the converter reads the fields by name.
"""

from dataclasses import dataclass
from typing import get_args

import pytest
from google.protobuf.descriptor import FieldDescriptor

from rapid.overlay.member import Endpoint
from rapid.proto import rapid_pb2 as pb
from rapid.proto.fields import BY_NAME, BY_TYPE, Converter, forms_of
from rapid.protocol.messages import GossipBatch, Message, NewClusterForced, ProbeAck, Snapshot

CONVERTED = [kind for kind in get_args(Message) if kind not in (GossipBatch, Snapshot, NewClusterForced)]
SCALARS = {
    number: name.removeprefix("TYPE_").lower()
    for name, number in vars(FieldDescriptor).items()
    if name.startswith("TYPE_")
}


def declared(field):
    name = field.message_type.name if field.message_type else SCALARS[field.type]
    return f"repeated {name}" if field.is_repeated else name


@pytest.mark.parametrize("kind", CONVERTED)
def test_a_message_has_the_fields_and_types_of_its_definition(kind):
    defined = dict(getattr(pb, kind.__name__).DESCRIPTOR.fields_by_name)
    if kind is ProbeAck:
        del defined["applicant_examined"]
    forms = forms_of(kind)
    assert forms.keys() == defined.keys()
    for name, form in forms.items():
        assert declared(defined[name]) in form.wire.split("|"), name
        if form.is_optional or not defined[name].message_type:
            assert defined[name].has_presence == form.is_optional, name


def test_every_row_of_the_table_is_used():
    used = [form for kind in CONVERTED for form in forms_of(kind).values()]
    assert [key for key, form in (BY_TYPE | BY_NAME).items() if form not in used] == []


def test_a_text_without_a_stated_limit_cannot_be_sent():
    @dataclass
    class Probe:
        sender: Endpoint
        note: str

    with pytest.raises(KeyError, match="str"):
        Converter(Probe)
