"""Reduces the tests of a release to those that use only its public interface.

A top-level statement is private if it uses a name from a module outside the reference, an attribute with a
leading underscore, or a private helper or fixture. Private statements are removed. A public class that a test
imports from the module that defined it is imported from its public path instead.
"""

import ast
import re
from itertools import accumulate

from tests.release.surface.python import DOCUMENTED, MODULES

TOOLS = {
    "rapid.log": "LOGGER log",
    "rapid.agent.address": "admin_endpoint",
    "rapid.agent.fleet": "AgentProcess Fleet Overdue",
    "rapid.agent.reports": "Report",
    "rapid.cli.agreement": "disagreements",
    "rapid.cli.remote": "AgentClient Refused",
    # their paths from 0.8.0 on
    "rapid._base.log": "LOGGER log",
    "rapid._tools.agent.address": "admin_endpoint",
    "rapid._tools.agent.fleet": "AgentProcess Fleet Overdue",
    "rapid._tools.agent.reports": "Report",
}
"""Private names with which the tests only capture logs, or start ``rapid agent`` and read its output."""
ALLOWED = {
    "rapid:__version__",
    *DOCUMENTED,
    *(f"{module}:{name}" for module, names in TOOLS.items() for name in names.split()),
}
DOTTED = re.compile(r"\brapid(?:\.[a-z_]+)+")
PRIVATE_IN_PROGRAM = re.compile(r"(?<=[\w)])\._(?!tcp|udp)[a-z]\w+(?=\.)|from tests\S* import \*")
"""In the text of a program that a test runs in a process of its own."""
BACK_DOOR = ".lease_client.member"
"""Leads to the private parts of a member without an underscore."""
OF_THE_LANGUAGE = re.compile(r"__\w+__|_replace|_asdict|_fields|_exit|_getframe")


class Interface:
    """The public names of the library in a release's tree."""

    def __init__(self, tree):
        self._modules = {module_name(tree, file): file for file in (tree / "rapid").rglob("*.py")}
        self._public = {name for name in MODULES if name in self._modules}
        # their path is public only together with one name
        self._partly = {path.partition(":")[0] for path in ALLOWED}
        self._homes = {
            name: home
            for home in ("rapid.discovery", "rapid.declarative", "rapid")
            for name in self._exports(home)
        }

    def _exports(self, module):
        body = ast.parse(self._modules[module].read_text()).body if module in self._modules else ()
        lists = [
            s.value for s in body if isinstance(s, ast.Assign) and ast.unparse(s.targets[0]) == "__all__"
        ]
        return ast.literal_eval(lists[0]) if lists else ()

    def find_home(self, module, name):
        """Return the public module from which a name can be imported; None if the name is private."""
        if f"{module}.{name}" in self._modules and f"{module}.{name}" not in self._public:
            return module if f"{module}.{name}" == "rapid.cli" else None
        if f"{module}:{name}" in ALLOWED or (module in self._public and name[0] != "_"):
            return module
        # the simulator and the benchmarks have classes of their own with the same names
        others = ("rapid.simulation", "rapid.bench", "rapid.proto.", "rapid.agent", "rapid._tools")
        return None if module.startswith(others) else self._homes.get(name)

    def is_private_path(self, dotted):
        """Return whether a dotted path leads through a private module."""
        parts = dotted.split(".")
        prefixes = [".".join(parts[:end]) for end in range(2, len(parts) + 1)]
        found = [prefix for prefix in prefixes if prefix in self._modules]
        if not found or found[-1] in self._public | self._partly:
            return False
        # a metric such as rapid.cluster.size only looks like a path
        name = dotted.removeprefix(found[-1]).removeprefix(".").partition(".")[0]
        return not name or name in self._find_globals(found[-1])

    def _find_globals(self, module):
        body = ast.parse(self._modules[module].read_text()).body
        imported = {name.name for each in body if isinstance(each, ast.Import) for name in each.names}
        return {name.partition(".")[0] for name in imported}.union(*map(_defined_by, body))


def module_name(tree, file):
    return ".".join(file.relative_to(tree).with_suffix("").parts).removesuffix(".__init__")


class Module:
    """One file of the tests. ``private`` has the cause for each of its private names."""

    def __init__(self, tree, file):
        self.file = file
        self.name = module_name(tree, file)
        self.package = self.name if file.name == "__init__.py" else self.name.rpartition(".")[0]
        self.body = [part for each in ast.parse(file.read_text()).body for part in _split_import(each)]
        self.private = {}
        self.removed = {}
        self.imported = {
            name.asname or name.name: f"{self.source_of(each)}.{name.name}"
            for each in self.body
            if isinstance(each, ast.ImportFrom)
            for name in each.names
        }

    def source_of(self, node):
        base = self.package.split(".")[: len(self.package.split(".")) - node.level + 1] if node.level else []
        return ".".join([*base, *filter(None, [node.module])])


def prune(tree):
    """Rewrite the tests in a tree. Return the private name for which each function or class was removed."""
    interface = Interface(tree)
    modules = {each.name: each for each in (Module(tree, file) for file in (tree / "tests").rglob("*.py"))}
    pending = [(module, each, _Uses(each)) for module in modules.values() for each in module.body]
    while True:
        kept = []
        for module, statement, uses in pending:
            if (cause := _find_cause(module, uses, interface, modules)) is None:
                kept.append((module, statement, uses))
            else:
                module.removed[statement] = cause
                module.private |= dict.fromkeys(_defined_by(statement), cause)
        if len(kept) == len(pending):
            break
        pending = kept
    removed = {}
    for module in modules.values():
        if module.file.name.startswith("test_"):
            path = module.file.relative_to(tree)
            tests = [name for name in module.private if name.startswith(("test", "Test"))]
            removed |= {f"{path}::{name}": module.private[name] for name in tests}
        body = [each for each in module.body if each not in module.removed]
        module.file.write_text(ast.unparse(ast.Module(body, [])) + "\n")
    return removed


class _Uses:
    """Everything that one statement refers to."""

    def __init__(self, statement):
        nodes = list(ast.walk(statement))
        self.imports = [node for node in nodes if isinstance(node, ast.Import | ast.ImportFrom)]
        self.attributes = [node for node in nodes if isinstance(node, ast.Attribute)]
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        self.texts = [
            node.value
            for node in nodes
            if isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in docstrings
        ]
        self.names = {node.id for node in nodes if isinstance(node, ast.Name)}
        self.fixtures = set()
        if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef):
            arguments = {node.arg for node in nodes if isinstance(node, ast.arg)}
            stored = {n.id for n in nodes if isinstance(n, ast.Name) and isinstance(n.ctx, ast.Store)}
            self.names -= arguments | stored
            if statement.name.startswith("test_") or "fixture" in "".join(
                map(ast.unparse, statement.decorator_list)
            ):
                self.fixtures = {each.arg for each in statement.args.args}
        for node in nodes:
            if isinstance(node, ast.Call) and getattr(node.func, "attr", "") == "usefixtures":
                self.fixtures |= {each.value for each in node.args if isinstance(each, ast.Constant)}


def _find_cause(module, uses, interface, modules):
    """Return the private name that a statement depends on, or None."""
    for node in uses.imports:
        if cause := _check_import(node, module, interface, modules):
            return cause
    for name in sorted((uses.names | uses.fixtures) & module.private.keys()):
        return module.private[name]
    for package in accumulate(module.package.split("."), "{}.{}".format):
        if other := modules.get(f"{package}.conftest"):
            for fixture in sorted(uses.fixtures & other.private.keys()):
                return other.private[fixture]
    for node in uses.attributes:
        owner = node.value.id if isinstance(node.value, ast.Name) else None
        if node.attr[0] == "_" and owner not in ("self", "cls") and not OF_THE_LANGUAGE.fullmatch(node.attr):
            return f".{node.attr}"
        if f".{getattr(node.value, 'attr', '')}.{node.attr}" == BACK_DOOR:
            return BACK_DOOR
        if (
            owner == "rapid"
            and node.attr != "integrations"
            and interface.is_private_path(f"rapid.{node.attr}")
        ):
            return f"rapid.{node.attr}"
        if (helper := modules.get(module.imported.get(owner))) and node.attr in helper.private:
            return helper.private[node.attr]
    return next((cause for text in uses.texts if (cause := _check_text(text, interface))), None)


def _check_text(text, interface):
    """Return the private name in a string: a target of a patch, or a part of a program."""
    found = [*filter(interface.is_private_path, DOTTED.findall(text)), *PRIVATE_IN_PROGRAM.findall(text)]
    return found[0] if found else None


def _check_import(node, module, interface, modules):
    """Return the private name that an import needs. Otherwise point the import at the public path."""
    if isinstance(node, ast.Import):
        return next((each.name for each in node.names if interface.is_private_path(each.name)), None)
    source = module.source_of(node)
    if source in modules:
        return next(filter(None, (modules[source].private.get(each.name) for each in node.names)), None)
    if source.partition(".")[0] != "rapid":
        return None
    homes = {each.name: interface.find_home(source, each.name) for each in node.names}
    for name, home in homes.items():
        if home is None:
            return f"{source}.{name}"
    if len(set(homes.values())) == 1:
        node.module = homes.popitem()[1]
    return None


def _split_import(statement):
    """Give each imported name a statement of its own, so that a private one takes no other with it."""
    if isinstance(statement, ast.ImportFrom):
        return [ast.ImportFrom(statement.module, [name], statement.level) for name in statement.names]
    if isinstance(statement, ast.If) and ast.unparse(statement.test) == "TYPE_CHECKING":
        return statement.orelse
    return [statement]


def _defined_by(statement):
    if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        return [statement.name]
    if isinstance(statement, ast.If) and "__main__" in ast.unparse(statement.test):
        return []
    names = []
    for node in ast.walk(statement):
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            names.append(node.id)
        elif isinstance(node, ast.alias) and (node.asname or "." not in node.name):
            names.append(node.asname or node.name)
    return names
