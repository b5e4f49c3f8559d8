"""The generated files are those of the committed definition."""

import ast
from pathlib import Path

from rapid.proto import rapid_pb2
from rapid.proto.descriptor import FILE
from scripts.proto import ROOT, compiled, generated

TYPES = ROOT / "rapid" / "proto" / "rapid_pb2.pyi"


def test_the_generated_files_are_up_to_date(tmp_path: Path) -> None:
    for name, text in generated(tmp_path).items():
        committed = ROOT / "rapid" / "proto" / name
        assert text == committed.read_text(encoding="utf-8"), f"{committed} is stale: run make proto"


def test_the_descriptor_equals_the_compiled_definition(tmp_path: Path) -> None:
    assert compiled(tmp_path).SerializeToString() == FILE
    assert rapid_pb2.DESCRIPTOR.serialized_pb == FILE


def test_the_type_stubs_have_every_message_and_field() -> None:
    classes = {
        node.name: fields(node)
        for node in ast.parse(TYPES.read_text(encoding="utf-8")).body
        if isinstance(node, ast.ClassDef)
    }
    found = rapid_pb2.DESCRIPTOR.message_types_by_name
    assert classes == {name: set(message.fields_by_name) for name, message in found.items()}
    assert all(getattr(rapid_pb2, name).DESCRIPTOR is message for name, message in found.items())


def fields(message: ast.ClassDef) -> set[str]:
    """The names that the class annotates, without the constants."""
    annotated = (item.target for item in message.body if isinstance(item, ast.AnnAssign))
    names = {target.id for target in annotated if isinstance(target, ast.Name)}
    return {name for name in names if not name.isupper()}
