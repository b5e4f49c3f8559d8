"""The examples in the pages of 0.0.1 run as they were printed, on addresses of this machine."""

import ast
import asyncio
import inspect
import re
import shlex
import sys
from collections import defaultdict
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from types import ModuleType

import pytest

import rapid
from rapid import cli
from rapid.agent.sources import configured

pytestmark = pytest.mark.filterwarnings("ignore:.* is deprecated; use :DeprecationWarning")

TEXT = (Path(__file__).parent / "recorded" / "0.0.1" / "examples.txt").read_text()
EXAMPLES: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
"""The examples by language and page."""
for language, page, code in re.findall(r"^#### (\w+) (\S+):\d+\n(.*?)(?=^####|\Z)", TEXT, re.M | re.S):
    EXAMPLES[language][page].append(code)
SLOW = {"README.md", "docs/index.md", "docs/guides/simulation.md"}
"""``make compat`` runs these."""


class Done(Exception):
    """Ends an example that would follow changes for ever."""


def rebalance(joined, removed, view):
    assert len(joined) == view.size == 2
    raise Done


def test_the_examples_are_found():
    assert {kind: sum(map(len, pages.values())) for kind, pages in EXAMPLES.items()} == {
        "python": 44,
        "command": 16,
        "toml": 1,
    }


@pytest.mark.parametrize(
    "page", [pytest.param(page, marks=[pytest.mark.verify] * (page in SLOW)) for page in EXAMPLES["python"]]
)
async def test_the_python_of_a_page_runs(page, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("POD_IP", "127.0.0.1")
    module = ModuleType("old_page")
    monkeypatch.setitem(sys.modules, module.__name__, module)
    namespace = vars(module)
    namespace.update(rapid=rapid, rebalance=rebalance)
    for code in EXAMPLES["python"][page]:
        async with AsyncExitStack() as stack:
            await run(await localize(code, stack), namespace)
        if "__main__" in code:
            await run_program(namespace["main"], capsys)


async def localize(code, stack):
    """Provide the certificates and the seed that an example needs, and return it with loopback addresses."""
    tls = None
    if "rapid.TLS(" in code:
        assert cli.main(["certs", "pki", "--host", "127.0.0.1"]) == 0
        code = re.sub(r'"(pki/member-10\.0\.0\.7|node)\.(pem|key)"', r'"pki/member-127.0.0.1.\2"', code)
        code = code.replace('"ca.pem"', '"pki/ca.pem"')
        own = "pki/member-127.0.0.1"
        tls = rapid.TLS(ca="pki/ca.pem", certificate=f"{own}.pem", key=f"{own}.key")
    if re.search(r"^async with rapid.Cluster", code, re.M):
        seed = await stack.enter_async_context(rapid.Cluster("127.0.0.1:0", tls=tls))
        code = code.replace("10.0.0.5:7400", str(seed.endpoint)).replace("10.0.0.7:7400", "127.0.0.1:0")
    return code.replace('"0.0.0.0", 0', '"127.0.0.1", 0')


async def run(code, namespace):
    before = set(namespace)
    with suppress(Done):
        result = eval(compile(code, "example", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), namespace)
        if inspect.isawaitable(result):
            await result
    # also the names in functions that the page only defines
    for name in re.findall(r"\brapid\.(\w+)\b(?<!integrations)(?<!simulation)(?<!_tcp)", code):
        assert hasattr(rapid, name), name
    for name in namespace.keys() - before:
        if name.startswith("test_"):
            namespace[name]()


async def run_program(main, capsys):
    capsys.readouterr()
    program = asyncio.create_task(main("127.0.0.1:0"))
    while "view" not in capsys.readouterr().out.lower():
        done, _ = await asyncio.wait([program], timeout=0.02)
        assert not done, program.result()
    program.cancel()
    await asyncio.wait([program])


def test_the_configuration_file_is_accepted(tmp_path):
    (text,) = EXAMPLES["toml"]["docs/guides/agent.md"]
    (tmp_path / "agent.toml").write_text(text)
    assert configured({}, str(tmp_path / "agent.toml")).as_settings() == rapid.Settings.wan(
        detector_failures=5
    )


def test_the_commands_are_accepted(monkeypatch):
    for line in (line for lines in EXAMPLES["command"].values() for line in lines):
        arguments = shlex.split(line.strip().removesuffix("&"))[1:]
        monkeypatch.setattr(f"rapid.cli.{arguments[0]}.run", lambda parsed: 0)
        assert cli.main(arguments) == 0, line
