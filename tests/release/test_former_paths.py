"""A package that has moved since 0.7.0 is found at its former path. Every case needs a fresh interpreter."""

from pathlib import Path

import pytest

from rapid._deprecated.moved import HOMES
from tests.support.processes import ROOT, run_python

IMPORT_ALL = """
import importlib, operator, pathlib, sys
import rapid

imported = 0
for name in sys.argv[1:]:
    try:
        module = importlib.import_module(name)
    except ImportError as error:
        missing = error.__cause__ or error  # an extra, or a module of another system
        assert missing.name and missing.name.partition(".")[0] != "rapid", (name, error)
        continue
    imported += 1
    assert module is sys.modules[name] is sys.modules[module.__name__], name
    assert module.__spec__.name == module.__name__, name
    assert operator.attrgetter(name.removeprefix("rapid."))(rapid) is module, name
    path = pathlib.Path(module.__file__).relative_to(pathlib.Path(rapid.__file__).parents[1])
    assert ".".join(path.with_suffix("").parts).removesuffix(".__init__") == module.__name__, name
print(imported)
"""


def run_strictly(program, *arguments):
    done = run_python("-W", "error", "-c", program, *arguments, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def list_former_paths():
    """Derive the paths from the present modules, because a private module may be renamed or removed."""
    for former, present in HOMES.items():
        yield f"rapid.{former}"
        folder = ROOT.joinpath(*present.split("."))
        for file in sorted(folder.rglob("[!_]*.py")):
            yield ".".join(["rapid", former, *file.relative_to(folder).with_suffix("").parts])


def test_each_path_gives_the_one_present_module_without_a_warning():
    paths = list(list_former_paths())
    assert int(run_strictly(IMPORT_ALL, *paths)) > 0.9 * len(paths)


@pytest.mark.parametrize(
    "program",
    [
        pytest.param(
            "from unittest import mock\n"
            "with mock.patch('rapid.scheduling.block.read_clock') as patched:\n"
            "    import rapid\n"
            "    assert rapid._features.scheduling.block.read_clock is patched",
            id="patch",
        ),
        pytest.param(
            "import rapid.transport.tls\nassert rapid.transport.tls.TLS is rapid.TLS", id="attribute"
        ),
        pytest.param(
            "import rapid\nassert rapid.preloading.preload is rapid.preload", id="loaded with the root"
        ),
        pytest.param("from rapid import log\nassert log.LOGGER.name == 'rapid'", id="from the root"),
        pytest.param(
            "import pickle, rapid\nassert pickle.loads(b'crapid.transport.tls\\nTLS\\n.') is rapid.TLS",
            id="pickle",
        ),
        pytest.param(
            "from importlib.resources import files\nassert (files('rapid.agent') / 'page.css').is_file()",
            id="data file",
        ),
    ],
)
def test_a_former_path_works_as_the_first_use_of_the_library(program):
    run_strictly(program)


def test_a_former_path_runs_as_a_program():
    # without its argument, the guard fails in its own main function
    done = run_python("-m", "rapid.agent.command.guard", check=False)
    assert str(Path("_tools", "agent", "command", "guard.py")) in done.stderr
    assert "IndexError" in done.stderr


def test_a_module_that_never_existed_is_missing_under_the_name_that_was_asked_for():
    done = run_python("-c", "import rapid.runtime.nothing", check=False)
    assert "No module named 'rapid.runtime.nothing'" in done.stderr


def test_the_library_itself_uses_no_former_path():
    run_strictly(
        "import rapid, sys\n"
        "rapid.preload()\n"
        "former = [name for name in sys.modules if rapid.deprecated.moved.find_successor(name)]\n"
        "assert not former, former"
    )
