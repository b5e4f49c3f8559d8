"""Makes the mutants of a module, with mutmut's operators."""

import ast
import difflib
from collections.abc import Iterator
from typing import NamedTuple


class Mutant(NamedTuple):
    """One change to one line, independent of where in the file it stands."""

    module: str
    """The path of the file from the root of the checkout."""
    function: str
    """``function`` or ``Class.method``."""
    was: str
    now: str

    def __str__(self) -> str:
        return f"{self.module} {self.function}\n    - {self.was}\n    + {self.now}"


class Variant(NamedTuple):
    """A mutant with the source of its function, and the lines of the statement that it changes."""

    mutant: Mutant
    source: str
    lines: range

    @property
    def key(self) -> tuple[str, str]:
        """Identifies the mutant for as long as its function stays the same."""
        return self.mutant.function, self.source


def find_functions(source: str) -> dict[str, ast.FunctionDef]:
    """Return the functions and methods of a module by name."""
    found = {}
    for node in ast.parse(source).body:
        prefix, body = (f"{node.name}.", node.body) if isinstance(node, ast.ClassDef) else ("", [node])
        found |= {prefix + one.name: one for one in body if isinstance(one, ast.FunctionDef)}
    return found


def changed_functions(before: str, after: str) -> list[str]:
    """Return the functions and methods of the source ``after`` that are new or have other code."""
    old = {name: ast.dump(node) for name, node in find_functions(before).items()}
    return [name for name, node in find_functions(after).items() if old.get(name) != ast.dump(node)]


def changed_lines(before: str, after: str) -> tuple[str, str]:
    """Return the lines that a change takes out and puts in, each joined by spaces."""
    _, _, *lines = difflib.unified_diff(before.splitlines(), after.splitlines(), lineterm="")
    was, now = (" ".join(line[1:].strip() for line in lines if line.startswith(sign)) for sign in "-+")
    return was, now


def make_variants(module: str, source: str) -> Iterator[Variant]:
    """Yield the mutants of all functions."""
    # only `make mutants` installs these
    import libcst
    from mutmut.mutation import file_mutation

    def write(function: libcst.FunctionDef) -> str:
        return libcst.Module([function.with_changes(leading_lines=[], decorators=[])]).code.strip()

    tree, mutations, *_ = file_mutation.create_mutations(module, source)
    by_function, nodes = file_mutation.group_by_top_level_node(mutations), find_functions(source)
    for top in tree.body:
        is_class = isinstance(top, libcst.ClassDef)
        for function in top.body.body if is_class else [top]:
            if not isinstance(function, libcst.FunctionDef) or function not in by_function:
                continue
            name = (f"{top.name.value}." if is_class else "") + function.name.value
            before = write(function)
            for mutation in by_function[function]:
                after = write(
                    file_mutation.deep_replace(function, mutation.original_node, mutation.mutated_node)
                )
                lines = _find_statement(nodes[name], mutation.source_span.start_line)
                yield Variant(Mutant(module, name, *changed_lines(before, after)), after, lines)


def _find_statement(function: ast.FunctionDef, line: int) -> range:
    """Return the lines of the innermost statement at a line. For a default value, that is the function."""
    statements = (node for node in ast.walk(function) if isinstance(node, ast.stmt))
    return min((at for one in statements if line in (at := range(one.lineno, one.end_lineno + 1))), key=len)
