"""Updates the messages that a release's tests quote, so that those tests run with all their assertions.

The wording of messages is outside the compatibility promise. The type of an error and its cause are not.
"""

import ast
import re
import tomllib
from pathlib import Path

REWORDED = tomllib.loads(Path(__file__).with_name("reworded.toml").read_text())


class _Rewriter(ast.NodeTransformer):
    def __init__(self, table):
        self._table = table

    def visit_Constant(self, node):
        return ast.Constant(self._table.get(node.value, node.value)) if isinstance(node.value, str) else node

    def visit_JoinedStr(self, node):
        parts = (part.value if isinstance(part, ast.Constant) else ast.unparse(part) for part in node.values)
        new = self._table.get("".join(parts))
        return node if new is None else ast.parse(f"f{new!r}", mode="eval").body


def reword(tree, table=REWORDED):
    """Replace each string literal in the tests of ``tree`` that is a key of the table."""
    starts = [re.split(r"[{\\]", old)[0][:20] for old in table]
    for file in (tree / "tests").rglob("test_*.py"):
        source = file.read_text()
        if any(start in source for start in starts):  # parsing all is slow
            file.write_text(ast.unparse(_Rewriter(table).visit(ast.parse(source))) + "\n")
