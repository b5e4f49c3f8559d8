"""Whoever does not ask for an integration does not pay for it, and need not have installed it."""

import ast
import pkgutil
from pathlib import Path

import pytest

from tests.support.processes import run_python

from .clusters import ROOT

PACKAGE = ROOT / "rapid"
EXTRAS = ("fastapi", "starlette", "pydantic", "prometheus_client", "opentelemetry", "ortools", "sqlglot")
EXTRAS += ("channels", "django", "msgpack", "socketio")
NEEDS = {
    "fastapi": {"fastapi", "starlette", "pydantic"},
    "prometheus": {"prometheus_client"},
    "opentelemetry": {"opentelemetry"},
    "admin_token": set[str](),
    "asgi": set[str](),
    "channel_queues": set[str](),
    "channels": {"channels", "django", "msgpack"},
    "socketio": {"socketio"},
    "topic": set[str](),
    "topic_member": set[str](),
    "topic_relay": set[str](),
    "grpc_calls": set[str](),
    "grpc_channel": set[str](),
    "health": set[str](),
    "lifespan_members": set[str](),
    "metrics": set[str](),
    "services": set[str](),
    "startup": set[str](),
    "tally": set[str](),
}
"""What of these each module imports."""


def named_by(file: Path) -> set[str]:
    """The modules that the imports of a file name, and the packages that they are in."""
    names = set()
    for node in ast.walk(ast.parse(file.read_text(encoding="utf-8"), str(file))):
        if isinstance(node, ast.Import):
            names |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.level == 0:
            names |= {str(node.module), *(f"{node.module}.{alias.name}" for alias in node.names)}
    return {".".join(name.split(".")[: n + 1]) for name in names for n in range(name.count(".") + 1)}


def test_using_the_library_loads_no_integration_and_no_extra() -> None:
    program = (
        "import sys\n"
        "before = set(sys.modules)\n"  # a .pth file of the environment may have loaded anything
        "import rapid\n"
        "for name in rapid.__all__: getattr(rapid, name)\n"
        "import rapid._member.runtime.member_run\n"
        f"unwanted = {(*EXTRAS, 'rapid.integrations', 'rapid.declarative')!r}\n"
        "print(*sorted(set(unwanted) & (set(sys.modules) - before)))\n"
    )
    done = run_python("-c", program, cwd=ROOT, check=False)
    assert (done.returncode, done.stdout.split()) == (0, []), done.stderr


def test_each_integration_is_known_here() -> None:
    modules = {module.name for module in pkgutil.iter_modules([PACKAGE / "integrations"])}
    assert modules == set(NEEDS)


@pytest.mark.parametrize("module", NEEDS)
def test_an_integration_imports_what_its_extra_has(module: str) -> None:
    path = PACKAGE / "integrations" / module
    files = path.glob("*.py") if path.is_dir() else [path.with_suffix(".py")]
    assert set().union(*map(named_by, files)) & set(EXTRAS) == NEEDS[module]


@pytest.mark.slow
def test_the_library_does_not_know_its_integrations() -> None:
    # programs may use them: the agent with its application for other members, the commands
    others = ("integrations", "declarative", "_tools", "admin.py", "cli", "__pycache__")
    layers = [p for p in PACKAGE.iterdir() if p.name not in others] + [PACKAGE / "_tools/bench"]
    files = [file for layer in layers for file in ([layer] if layer.is_file() else layer.rglob("*.py"))]
    sources = [file for file in files if file.suffix == ".py"]
    assert len(sources) > 40
    known = {str(file): named_by(file) & {*EXTRAS, "rapid.integrations"} for file in sources}
    assert {file for file, names in known.items() if names} == set()


def test_an_import_is_found_in_every_form(tmp_path: Path) -> None:
    file = tmp_path / "a.py"
    for text in ("import fastapi.routing", "from fastapi.routing import x", "from fastapi import y"):
        file.write_text(f"def f():\n    {text}")
        assert "fastapi" in named_by(file)
    file.write_text("from rapid import integrations")
    assert "rapid.integrations" in named_by(file)
