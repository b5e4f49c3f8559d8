"""What import-linter cannot check: the core does no I/O, and features stand on one interface."""

import ast
import re
import tomllib
from collections.abc import Iterator
from functools import cached_property
from graphlib import CycleError, TopologicalSorter
from pathlib import Path
from pkgutil import iter_modules

import pytest

from tests.support.processes import run_python

PACKAGE = Path(__file__).parent.parent / "rapid"

GROUP = re.compile(r"^rapid\._(?:base|member|features|tools)\.")
"""The checks name a module without its group: ``rapid._member.runtime`` is ``rapid.runtime``."""

BELOW = {"overlay", "detection", "consensus", "protocol"}
"""The packages below the line: sans-IO."""
PLAIN = {"errors", "settings", "arguments", "callables", "durations", "values"}
"""Values that every layer may use."""
TOLD = {"views"}
"""The values that applications receive: as pure as the core."""

FEATURES = (
    *("rapid.work", "rapid.scheduling", "rapid.locking", "rapid.messaging", "rapid.declarative"),
    *("rapid.torchrun", "rapid.integrations", "rapid.agent.command"),
    *("rapid.blocking.work", "rapid.blocking.locking", "rapid.blocking.messaging"),
)
"""What is built on the member. The member imports none of it."""
ON_THE_INTERFACE = (*FEATURES, "rapid.ticks", "examples.barrier")
"""``ticks`` lies below ``Cluster``, whose methods list and reset the records of schedules."""
INTERFACE = "rapid.runtime.services"
EXPORTED = (INTERFACE, "rapid.process.clock", "rapid.process.environment")
INTERNALS = tuple(
    f"rapid.{layer}" for layer in (*BELOW, "runtime", "seeding", "process", "transport", "proto")
)
VALUES = ("rapid.overlay.member", "rapid.overlay.cut", "rapid.overlay.agreed_values")
"""The modules of the core that define what a view consists of."""
PRIVATE = (
    *("rapid.cluster", "rapid.blocking.member", "rapid.views.view"),
    *("rapid.runtime.lifetime", "rapid.runtime.member_services", f"{INTERFACE}.member_lease"),
)
"""The modules whose classes a feature holds, and of which it must not use private attributes."""

THREADS_AND_LOOPS = (
    *("threading.Thread", "threading.Timer", ".start_new_thread", ".ThreadPoolExecutor", ".new_event_loop"),
    *(
        "asyncio.run",
        "asyncio.Runner",
        "uvloop.run",
        "SelectorEventLoop",
        "ProactorEventLoop",
        ".set_event_loop",
    ),
)
PATCHED = (
    *(f"threading.{name}" for name in ("Lock", "RLock", "Event", "Condition", "Semaphore")),
    *("queue.Queue", "queue.SimpleQueue", "futures.Future", "futures.wait", "time.monotonic", "time.sleep"),
    ".run_coroutine_threadsafe",
)
"""What gevent or freezegun replaces."""
OWN_PROCESSES = (
    *("rapid.cli", "rapid.bench", "rapid.declarative.worker"),
    *("rapid.agent.output", "rapid.agent.signals"),
)
"""Programs, which share their process with no application."""
EXEMPT = {
    ("rapid.log_thread", "concurrent.futures.Future"),  # for isinstance
    ("rapid.testing.engine.escapes", "threading.Condition"),  # it limits the application's waits
    ("rapid.concurrency.loop", "asyncio.SelectorEventLoop"),  # as a base class
    ("rapid.integrations.topic_relay", "asyncio.run"),  # in its helper process
    ("rapid.testing.engine.runner", "threading.Lock"),  # only the application's threads take it
}

LOADS_NONE_OF = ("asyncio", "grpc", "google.protobuf", "structlog")
IMPORTS_NONE_OF = (
    *LOADS_NONE_OF,
    "time",
    "datetime",
    "os",
    "uuid",
    "secrets",
    "socket",
    "select",
    "selectors",
    "threading",
    "multiprocessing",
    "subprocess",
    "concurrent",
    "logging",
    "importlib",
)


class Sources:
    """The modules of one package, read and never run."""

    def __init__(self, package: Path) -> None:
        # .build has the environments of the benchmarks' peers
        files = {
            self._name(package, one): one
            for one in sorted(package.rglob("*.py"))
            if ".build" not in one.parts
        }
        self.trees = {
            name: ast.parse(one.read_text(encoding="utf-8"), str(one)) for name, one in files.items()
        }
        self._paths = {name: one.relative_to(package.parent).with_suffix("") for name, one in files.items()}
        self._packages = {self._name(package, file) for file in package.rglob("__init__.py")}
        self.root = package.name

    @staticmethod
    def _name(package: Path, file: Path) -> str:
        parts = (package.name, *file.relative_to(package).with_suffix("").parts)
        return GROUP.sub("rapid.", ".".join(parts[:-1] if parts[-1] == "__init__" else parts))

    def layer(self, module: str) -> str:
        """The part of a module's name after the root's; the root itself for the root."""
        return module.split(".")[1] if "." in module else self.root

    def core(self) -> list[str]:
        return [module for module in self.trees if self.layer(module) in BELOW | PLAIN | TOLD]

    def import_path(self, module: str) -> str:
        """The name by which Python finds a module, with the group that these tests leave out."""
        return ".".join(self._paths[module].parts).removesuffix(".__init__")

    def imports(self, module: str) -> Iterator[tuple[str, int]]:
        """Each module named by an import anywhere in the text, in functions too, and its line.

        ``from a import b`` names both ``a`` and ``a.b``, or only the latter where it is a module of ours.
        """
        for node in ast.walk(self.trees[module]):
            if isinstance(node, ast.Import):
                yield from ((GROUP.sub("rapid.", name.name), node.lineno) for name in node.names)
            elif isinstance(node, ast.ImportFrom):
                source = self._absolute(module, node)
                inner = [GROUP.sub("rapid.", f"{source}.{name.name}") for name in node.names]
                source = GROUP.sub("rapid.", source)
                if not all(name in self.trees for name in inner):
                    yield source, node.lineno
                yield from ((name, node.lineno) for name in inner)

    def uses(self, module: str) -> Iterator[tuple[str, int]]:
        """As :meth:`imports`, and each dotted path from the root, such as ``rapid.runtime.feed.Feed``."""
        yield from self.imports(module)
        nodes = [node for node in ast.walk(self.trees[module]) if isinstance(node, ast.Attribute)]
        inner = {node.value for node in nodes}
        for node in nodes:
            first = node.value
            while isinstance(first, ast.Attribute):
                first = first.value
            if node not in inner and isinstance(first, ast.Name) and first.id == "rapid":
                yield GROUP.sub("rapid.", ast.unparse(node)), node.lineno

    def needs(self, module: str) -> Iterator[tuple[str, int]]:
        """Each module of ours that a module uses. A name of the root stands for its defining module."""
        for name, line in self.uses(module):
            own = self.ours(name)
            if own == self.root:
                own = self._homes.get(".".join(name.split(".")[:2]))
            if own is not None:
                yield own, line

    @cached_property
    def _homes(self) -> dict[str, str | None]:
        return {
            f"{self.root}.{name.rpartition('.')[2]}": self.ours(name) for name, _ in self.imports(self.root)
        }

    def exports(self, module: str) -> list[str]:
        """The names in a module's ``__all__``."""
        for node in self.trees[module].body:
            if isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "__all__":
                return ast.literal_eval(node.value)
        return []

    def _absolute(self, module: str, node: ast.ImportFrom) -> str:
        if node.level == 0:
            return node.module or ""
        up = node.level - (module in self._packages)
        base = module.split(".")[: len(module.split(".")) - up]
        return ".".join([*base, *([node.module] if node.module else [])])

    def ours(self, module: str) -> str | None:
        """The module of this package that the name is, or is an attribute of."""
        while module and module not in self.trees:
            module = module.rpartition(".")[0]
        return module or None


def is_any_of(module: str, names: tuple[str, ...]) -> bool:
    return any(module == name or module.startswith(f"{name}.") for name in names)


def forbidden_imports(sources: Sources) -> list[str]:
    """Where the core, or a module of ours that it imports, names a module of I/O, clock or threads."""
    found = []
    todo, seen = sources.core(), set(sources.core())
    while todo:
        module = todo.pop()
        for name, line in sources.imports(module):
            if is_any_of(name, IMPORTS_NONE_OF):
                found.append(f"{module}:{line} imports {name}")
            own = sources.ours(name)
            if own is not None and own not in seen and own != sources.root:  # the root is lazy: loaded below
                seen.add(own)
                todo.append(own)
    return sorted(set(found))


def ambient_randomness(sources: Sources) -> list[str]:
    """Where the core uses more of the module ``random`` than the class, or makes an unseeded one."""
    found = []
    for module in sources.core():
        names = set()
        for node in ast.walk(sources.trees[module]):
            if isinstance(node, ast.Import):
                names |= {name.asname or name.name for name in node.names if name.name == "random"}
            elif isinstance(node, ast.ImportFrom) and node.module == "random":
                found += [
                    f"{module}:{node.lineno} imports random.{name.name}"
                    for name in node.names
                    if name.name != "Random"
                ]
        for node in ast.walk(sources.trees[module]):
            match node:
                case ast.Attribute(value=ast.Name(id=name), attr=attribute) if name in names:
                    if attribute != "Random":
                        found.append(f"{module}:{node.lineno} uses random.{attribute}")
                case ast.Call(func=ast.Attribute(attr="Random") | ast.Name(id="Random"), args=[]):
                    found.append(f"{module}:{node.lineno} makes an unseeded Random")
    return sorted(found)


def read_layers() -> dict[str, int]:
    """The height of each layer in the contract of import-linter, by its path below ``rapid``."""
    project = tomllib.loads((PACKAGE.parent / "pyproject.toml").read_text(encoding="utf-8"))
    lines = reversed(project["tool"]["importlinter"]["contracts"][0]["layers"])
    return {name: height for height, line in enumerate(lines) for name in line.split(" | ")}


def upward_uses_of_the_root(sources: Sources) -> list[str]:
    """Where a name of the root, such as ``rapid.Cluster``, hides an upward import from import-linter.

    The layers below ``Cluster`` may not import the root at all.
    """
    heights = {sources.layer(GROUP.sub("rapid.", f"rapid.{name}")): at for name, at in read_layers().items()}
    found = set()
    for module in (module for module in sources.trees if sources.layer(module) in heights):
        layer = sources.layer(module)
        for own, line in sources.needs(module):
            if sources.layer(own) != layer and heights.get(sources.layer(own), -1) >= heights[layer]:
                found.add(f"{module}:{line}")
        if heights[layer] < heights["cluster"]:
            found |= {
                f"{module}:{line}"
                for name, line in sources.imports(module)
                if sources.ours(name) == sources.root
            }
    return sorted(found)


def find_circle(sources: Sources) -> list[str]:
    """Return modules that import each other, also in functions, for types and by names of the root.

    import-linter would take a subpackage as a whole, and does not see a circle through its ``__init__.py``.
    """
    needs = {module: {own for own, _ in sources.needs(module)} - {module} for module in sources.trees}
    try:
        TopologicalSorter(needs).prepare()
    except CycleError as circle:
        return circle.args[1]
    return []


def imports_past_the_interface(sources: Sources, users: Sources | None = None) -> list[str]:
    """Where a feature names an internal that the interface does not export. ``users`` is another package."""
    found, users = set(), users or sources
    for module in (module for module in users.trees if is_any_of(module, ON_THE_INTERFACE)):
        names = list(users.uses(module))
        for name, line in names:
            if not is_any_of(name, INTERNALS) or is_any_of(name, VALUES):
                continue
            if any(other.startswith(f"{name}.") for other, at in names if at == line):
                continue  # the first half of `from a import b`
            own = sources.ours(name)
            attribute = name.removeprefix(f"{own}.").partition(".")[0]
            if not (is_any_of(own, EXPORTED) and attribute in sources.exports(own)):
                found.add(f"{module}:{line} uses {name}")
    return sorted(found)


def private_accesses(sources: Sources, users: Sources | None = None) -> list[str]:
    """Where a feature uses a private attribute of the member or a view, or goes round ``services_of``."""
    names = {
        node.name if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) else node.attr
        for module in PRIVATE
        if module in sources.trees
        for node in ast.walk(sources.trees[module])
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Attribute)
    }
    private = {name for name in names if name[0] == "_" and not name.endswith("__")}
    found, users = [], users or sources
    for module in (module for module in users.trees if is_any_of(module, ON_THE_INTERFACE)):
        for node in ast.walk(users.trees[module]):
            match node:
                case ast.Attribute(value=ast.Name(id="self" | "cls")):
                    pass
                case (
                    ast.Attribute(attr=name)
                    | ast.Call(
                        func=ast.Name(id="getattr" | "hasattr" | "setattr"),
                        args=[_, ast.Constant(value=name), *_],
                    )
                ) if name in private:
                    found.append(f"{module}:{node.lineno} uses .{name}")
    return found


def global_registries(sources: Sources) -> list[str]:
    """Where a feature keeps a weak dictionary in a module or a class, in place of ``Services.shared``."""
    found = []
    for module in (module for module in sources.trees if is_any_of(module, ON_THE_INTERFACE)):
        body = sources.trees[module].body
        for node in (*body, *(one for each in body if isinstance(each, ast.ClassDef) for one in each.body)):
            text = ast.unparse(node) if isinstance(node, ast.Assign | ast.AnnAssign) else ""
            if "WeakKeyDictionary" in text and "Loop" not in text:  # an event loop belongs to no member
                found.append(f"{module}:{node.lineno}")
    return found


def uses_of_the_host(sources: Sources) -> list[str]:
    """Where code that runs in an application's process goes round ``rapid.concurrency``."""
    found = []
    for module, tree in sources.trees.items():
        if is_any_of(module, OWN_PROCESSES):
            continue
        names, nodes = {}, list(ast.walk(tree))
        for node in nodes:
            if isinstance(node, ast.Import | ast.ImportFrom):
                source = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
                for one in node.names:
                    names[one.asname or one.name] = source + one.name
                    names.setdefault(top := one.name.partition(".")[0], top)
        forbidden = () if module == "rapid.concurrency.threads" else THREADS_AND_LOOPS
        forbidden += () if is_any_of(module, ("rapid.concurrency",)) else PATCHED
        for node in nodes:
            used = [node.func, *node.args] if isinstance(node, ast.Call) else getattr(node, "bases", [])
            for one in (one.value if isinstance(one, ast.Subscript) else one for one in used):
                if isinstance(one, ast.Name | ast.Attribute):
                    first, dot, rest = ast.unparse(one).partition(".")
                    name = names.get(first, "") + dot + rest
                    if name.endswith(forbidden) and (module, name) not in EXEMPT:
                        found.append(f"{module}:{one.lineno} uses {name}")
    return found


def loaded_by(modules: list[str], path: Path) -> list[str]:
    """What of ``LOADS_NONE_OF`` is loaded once a fresh interpreter has imported the modules."""
    program = (
        "import importlib, sys\n"
        "before = set(sys.modules)\n"  # a .pth file of the environment may have loaded anything
        f"for module in {modules!r}: importlib.import_module(module)\n"
        f"print(*sorted(set({LOADS_NONE_OF!r}) & (set(sys.modules) - before)))\n"
    )
    done = run_python("-c", program, cwd=path, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


@pytest.fixture(scope="module")
def sources() -> Sources:
    return Sources(PACKAGE)


def test_the_top_of_the_package_stays_small() -> None:
    assert len(["__init__", *iter_modules([PACKAGE])]) <= 25, "put a new module into a group"


def test_the_checks_cover_every_package_of_the_core(sources: Sources) -> None:
    assert {sources.layer(module) for module in sources.core()} == BELOW | PLAIN | TOLD
    assert {
        "rapid.overlay.rings",
        "rapid.protocol.messages",
        "rapid.consensus.statements",
        "rapid.detection.alert",
        "rapid.settings",
        "rapid.errors",
        "rapid.views.hashing",
    } <= set(sources.core())


def test_the_core_imports_no_io_clock_or_threads(sources: Sources) -> None:
    assert forbidden_imports(sources) == []


def test_the_core_uses_no_ambient_randomness(sources: Sources) -> None:
    assert ambient_randomness(sources) == []


def test_each_module_belongs_to_a_layer() -> None:
    groups = ("_base", "_member", "_features", "_tools")
    inner = {f"{group}.{one.name}" for group in groups for one in iter_modules([PACKAGE / group])}
    assert {one.name for one in iter_modules([PACKAGE])} | inner == {*groups, *read_layers()}


def test_the_map_of_the_code_lists_the_layers_from_the_bottom_up() -> None:
    cells = re.findall(r"(?m)^\| (`.*?) \|", (PACKAGE / "README.md").read_text(encoding="utf-8"))
    paths = re.findall(r"`(.*?)(?:/|\.py)`", " ".join(cells))
    heights = read_layers()
    listed = [name for path in paths if (name := path.replace("/", ".")) in heights]
    assert set(listed) == set(heights)
    assert listed == sorted(listed, key=heights.get)


def test_no_name_of_the_root_hides_an_upward_import(sources: Sources) -> None:
    assert upward_uses_of_the_root(sources) == []


@pytest.mark.parametrize(
    ("module", "text", "count"),
    [
        ("work__new", "from rapid import Cluster", 0),
        ("work__new", "def f():\n    from rapid import locks", 1),
        ("messaging__new", "import rapid\ndef f(): rapid.locks()", 1),
        ("protocol__new", "import rapid", 1),
    ],
)
def test_the_check_finds_an_upward_use_of_the_root(
    module: str, text: str, count: int, tmp_path: Path
) -> None:
    planted(tmp_path, cluster="", locking__block="", **{module: text})
    root = "from rapid.cluster import Cluster\nfrom rapid.locking.context import locks"
    (tmp_path / "rapid" / "__init__.py").write_text(root)
    assert len(upward_uses_of_the_root(Sources(tmp_path / "rapid"))) == count


def test_no_modules_import_each_other(sources: Sources) -> None:
    assert find_circle(sources) == []


def test_the_check_finds_a_circle(tmp_path: Path) -> None:
    late = "def f():\n    import rapid.work.b"
    sources = planted(tmp_path, work__a="import rapid.agent.a", agent__a=late, work__b="")
    assert find_circle(sources) == []
    sources = planted(tmp_path, work__b="from rapid.work import a")
    assert set(find_circle(sources)) == {"rapid.work.a", "rapid.work.b", "rapid.agent.a"}
    assert find_circle(planted(tmp_path, work__b="if TYPE_CHECKING:\n    from rapid.work import a")) != []


@pytest.fixture(scope="module")
def examples() -> Sources:
    return Sources(PACKAGE.parent / "examples")


def test_the_checks_of_the_interface_name_what_exists(sources: Sources, examples: Sources) -> None:
    assert {*ON_THE_INTERFACE, *INTERNALS, *VALUES, *PRIVATE} <= {*sources.trees, *examples.trees}


def test_features_import_only_the_interface(sources: Sources, examples: Sources) -> None:
    assert imports_past_the_interface(sources) + imports_past_the_interface(sources, examples) == []


def test_features_use_no_private_attribute_of_the_member(sources: Sources, examples: Sources) -> None:
    assert private_accesses(sources) + private_accesses(sources, examples) == []


def test_features_keep_no_global_registry_of_members(sources: Sources) -> None:
    assert global_registries(sources) == []


def test_one_module_creates_all_threads_and_loops(sources: Sources) -> None:
    assert uses_of_the_host(sources) == []


@pytest.mark.parametrize(
    "text",
    [
        "import threading\nthreading.Thread(target=f)",
        "from threading import Timer as T\nclass A(T): ...",
        "import asyncio\npool.submit(asyncio.run, main)",
        "policy().new_event_loop()",
        "import concurrent.futures\nconcurrent.futures.Future[int]()",
        "from time import monotonic\nmonotonic()",
    ],
)
def test_the_check_finds_another_way_to_a_thread_or_loop(text: str, tmp_path: Path) -> None:
    assert len(uses_of_the_host(planted(tmp_path, work__new=text))) == 1


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("from rapid.runtime.services.clock import clock", None),
        ("import rapid\nrapid.runtime.services.clock.clock()", None),
        ("from rapid.overlay.member import Member", None),
        ("from rapid.runtime.services.clock import origin", "runtime.services.clock.origin"),
        ("from rapid.runtime.services import clock", "runtime.services.clock"),
        ("from rapid.runtime import feed", "runtime.feed"),
        ("from ..runtime.feed import Feed", "runtime.feed.Feed"),
        ("import rapid\nrapid.runtime.feed.Feed()", "runtime.feed.Feed"),
        ("def f():\n    import rapid.transport.calls", "transport.calls"),
        ("if TYPE_CHECKING:\n    from rapid.protocol.node import Node", "protocol.node.Node"),
    ],
)
def test_the_check_finds_an_import_past_the_interface(text: str, name: str | None, tmp_path: Path) -> None:
    clock = "__all__ = ['clock']"
    sources = planted(tmp_path, locking__new=text, runtime__feed="", runtime__services__clock=clock)
    found = [line.partition(" uses rapid.")[2] for line in imports_past_the_interface(sources)]
    assert found == ([name] if name else [])


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("self._feed = self._count(other._own)", 0),
        ("cluster._feed.problems[1] = 2", 1),
        ("self._cluster._count('x')", 1),
        ("getattr(cluster, '_feed', None)", 1),
        ("view._offers", 1),
    ],
)
def test_the_check_finds_a_private_access(text: str, count: int, tmp_path: Path) -> None:
    cluster = "class Cluster:\n    def _count(self):\n        self._feed = 1"
    sources = planted(tmp_path, messaging__new=text, cluster=cluster, views__view="self._offers: dict")
    assert len(private_accesses(sources)) == count


def test_the_checks_find_an_example_that_goes_past_the_interface(sources: Sources, tmp_path: Path) -> None:
    (folder := tmp_path / "examples").mkdir()
    (folder / "barrier.py").write_text("from rapid.runtime.feed import Feed\ncluster._run")
    assert imports_past_the_interface(sources, Sources(folder)) == [
        "examples.barrier:1 uses rapid.runtime.feed.Feed"
    ]
    assert private_accesses(sources, Sources(folder)) == ["examples.barrier:2 uses ._run"]


@pytest.mark.parametrize(
    "text", ["_of = WeakKeyDictionary()", "class A:\n    of: dict = weakref.WeakKeyDictionary()"]
)
def test_the_check_finds_a_global_registry(text: str, tmp_path: Path) -> None:
    assert len(global_registries(planted(tmp_path, scheduling__new=text))) == 1


def test_benchmarks_import_nothing_of_the_command_line() -> None:
    benchmarks = Sources(PACKAGE.parent / "benchmarks")
    found = [
        f"{module}:{line} imports {name}"
        for module in benchmarks.trees
        for name, line in benchmarks.imports(module)
        if is_any_of(name, ("rapid.cli",))
    ]
    assert found == []


def test_the_package_imports_nothing_that_only_a_checkout_has(sources: Sources) -> None:
    found = [
        f"{module}:{line} imports {name}"
        for module in sources.trees
        for name, line in sources.imports(module)
        if is_any_of(name, ("benchmarks", "examples", "scripts", "tests"))
    ]
    assert found == []


def test_importing_the_core_loads_no_io(sources: Sources) -> None:
    assert loaded_by([*map(sources.import_path, sources.core())], PACKAGE.parent) == []


def planted(tmp_path: Path, **modules: str) -> Sources:
    """A package ``rapid`` of these modules; ``__`` in a name stands for the dot."""
    root = tmp_path / "rapid"
    for name, text in modules.items():
        file = root.joinpath(*name.split("__")).with_suffix(".py")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text, encoding="utf-8")
    for folder in {root, *(file.parent for file in root.rglob("*.py"))}:
        (folder / "__init__.py").touch()
    return Sources(root)


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("import time", "time"),
        ("import os.path", "os.path"),
        ("from time import monotonic", "time"),
        ("from google import protobuf", "google.protobuf"),
        ("from google.protobuf.message import Message", "google.protobuf.message"),
        ("def f():\n    import asyncio", "asyncio"),
        ("from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    import grpc.aio", "grpc.aio"),
        ("try:\n    import structlog as log\nexcept ImportError:\n    pass", "structlog"),
    ],
)
def test_the_check_finds_a_forbidden_import(text: str, name: str, tmp_path: Path) -> None:
    found = forbidden_imports(planted(tmp_path, overlay__bad=text, overlay__good="import bisect, timeit_not"))
    assert f"rapid.overlay.bad imports {name}" in {f"{a.split(':')[0]} {a.split(' ', 1)[1]}" for a in found}
    assert all(line.startswith("rapid.overlay.bad:") for line in found)


@pytest.mark.parametrize(
    "text",
    [
        "import rapid.clock",
        "from rapid import clock",
        "from rapid.clock import now",
        "from .. import clock",
        "from ..clock import now",
    ],
)
def test_the_check_finds_a_forbidden_import_through_another_module(text: str, tmp_path: Path) -> None:
    found = forbidden_imports(planted(tmp_path, protocol__bad=text, clock="from time import now"))
    assert "rapid.clock:1 imports time" in found


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("import random\ndef f(rng: random.Random) -> float:\n    return rng.random()", 0),
        ("from random import Random\ndef f(rng: Random) -> Random:\n    return Random(rng.random())", 0),
        ("import random\nx = random.random()", 1),
        ("import random as r\nx = r.choice([1])", 1),
        ("from random import shuffle", 1),
        ("import random\nx = random.SystemRandom()", 1),
        ("import random\nx = random.Random()", 1),
        ("from random import Random\nx = Random()", 1),
    ],
)
def test_the_check_finds_ambient_randomness(text: str, count: int, tmp_path: Path) -> None:
    assert len(ambient_randomness(planted(tmp_path, consensus__bad=text))) == count


def test_the_check_finds_a_forbidden_module_that_is_loaded(tmp_path: Path) -> None:
    planted(tmp_path, overlay__bad="import asyncio.events", overlay__good="import bisect")
    assert loaded_by(["rapid.overlay.good"], tmp_path) == []
    assert loaded_by(["rapid.overlay.bad"], tmp_path) == ["asyncio"]


def is_truth_value(node: ast.expr) -> bool:
    match node:
        case ast.Compare() | ast.UnaryOp(ast.Not()) | ast.Call(ast.Name("bool" | "any" | "all")):
            return True
    return False


@pytest.mark.slow
def test_no_text_is_multiplied_by_a_truth_value() -> None:
    """A conditional expression says the same, and every reader knows it."""
    found = []
    for path in PACKAGE.rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_bytes())):
            match node:
                case ast.BinOp(ast.JoinedStr() | ast.Constant(str()), ast.Mult(), factor):
                    found += [f"{path}:{node.lineno}"] if is_truth_value(factor) else []
    assert found == []
