"""Tries the mutants of one module within one pytest session.

A session for each mutant would take a second to start. So the tests are collected once, and each mutant gets
a fork in which its function has other code. It meets only the tests that reach its statement, beginning with
those that have killed most for their time.
"""

import gc
import importlib
import inspect
import json
import mmap
import os
import pickle
import resource
import signal
import sys
import time
import traceback
from bisect import bisect
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from functools import partial
from itertools import accumulate, islice
from tempfile import TemporaryFile
from textwrap import indent
from types import CodeType, ModuleType
from typing import BinaryIO, NamedTuple

import pytest
from _pytest.python import DirectParamFixtureDef
from _pytest.runner import runtestprotocol

from scripts.mutation.mutants import Variant

OPTIONS = (
    *("-qq", "--no-header", "--hypothesis-profile=mutants", "--assert=plain", "--timeout=0"),
    *("-p", "no:cacheprovider", "-p", "no:unraisableexception"),
)
VARIABLES = {
    "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    "PYTEST_PLUGINS": "_hypothesis_pytestplugin,pytest_asyncio.plugin,pytest_timeout",
}
TOOL = sys.monitoring.COVERAGE_ID
MEMORY_LIMIT = 2 << 30
SLOWER, SLACK = 5, 0.4
"""A test may take so many times its usual CPU time, plus so many seconds: many mutants never end."""


type Killers = dict[tuple[str, str], str]
"""The names of tests, by :attr:`Variant.key`."""


class TrialError(Exception):
    """The trial itself has failed, so it says nothing about a mutant."""


class _Test(NamedTuple):
    seconds: float
    number: int
    name: str
    lines: list[int]
    """The lines of the module that it runs."""


def find_killers(
    module: str, variants: Sequence[Variant], arguments: Sequence[str], earlier: Killers, budget: float
) -> Killers:
    """Return the test that kills each mutant, of those that the arguments of pytest select.

    The killers of an ``earlier`` trial are tried first. A mutant meets the fastest tests that fit into
    ``budget`` seconds of CPU time, and none that takes over a third of that.
    """
    os.environ.update(VARIABLES)
    trial = _Trial(module, variants, earlier, budget)
    if pytest.main([*OPTIONS, *arguments], plugins=[trial]) != pytest.ExitCode.OK:
        raise TrialError(f"the mutants of {module} could not be tried; see above")
    return trial.killers


class _Trial:
    """A plugin of pytest that runs the tests once for each mutant."""

    def __init__(self, module: str, variants: Sequence[Variant], earlier: Killers, budget: float) -> None:
        self._name = module.removesuffix(".py").replace("/", ".")
        self._variants = variants
        self._earlier = earlier
        self._budget = budget
        self._is_mutated = False
        self._running = memoryview(mmap.mmap(-1, 8)).cast("q")
        """The number of the test that a fork is running, in shared memory: the fork may end at any time."""
        self.killers: Killers = {}

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_makereport(self, item: pytest.Item, call: pytest.CallInfo[None]) -> None:
        if call.excinfo is not None and not call.excinfo.errisinstance(pytest.skip.Exception):
            self._fail(item, call.excinfo.value)

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            raise TrialError("some tests could not be collected")
        module, items = importlib.import_module(self._name), session.items
        gc.freeze()  # a collection in a fork would copy all pages
        tests = self._survey(module, items)
        kills = defaultdict[str, Counter[int]](Counter)
        for variant in self._variants:
            killer, counts = self._earlier.get(variant.key), kills[variant.mutant.function]
            lines = set(variant.lines)
            reaching = [test for test in tests if not lines.isdisjoint(test.lines)]
            del reaching[bisect([*accumulate(test.seconds for test in reaching)], self._budget) :]
            reaching.sort(
                key=lambda test: (test.name != killer, test.seconds / (1 + 9 * counts[test.number]))
            )
            if reaching and not _fork(partial(self._try, module, variant, reaching, items)):
                counts[self._running[0]] += 1
                self.killers[variant.key] = items[self._running[0]].nodeid
        return True

    def _try(
        self, module: ModuleType, variant: Variant, tests: list[_Test], items: list[pytest.Function]
    ) -> bool:
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY_LIMIT, MEMORY_LIMIT))
        _mutate(module, variant)
        self._is_mutated = True
        for test in tests:
            self._running[0] = test.number
            signal.setitimer(signal.ITIMER_PROF, SLOWER * test.seconds + SLACK)
            self._run(items[test.number])
        return True

    def _survey(self, module: ModuleType, items: list[pytest.Function]) -> list[_Test]:
        """Run the tests without a mutant, and return those that are fast enough, the fastest first."""
        with TemporaryFile(buffering=0) as log:
            self._running[0] = -1
            while self._running[0] + 1 < len(items):  # a slow test ends the fork
                _fork(partial(self._trace, module, items, log))
            log.seek(0)
            return sorted(_Test(*json.loads(line)) for line in log.read().splitlines())

    def _trace(self, module: ModuleType, items: list[pytest.Function], log: BinaryIO) -> None:
        """Run the remaining tests, and log the time and the lines of each."""
        lines, monitoring = set[int](), sys.monitoring

        def note(code: CodeType, line: int) -> object:
            lines.add(line)
            return monitoring.DISABLE

        def watch(code: CodeType, _: int) -> object:
            if code.co_filename == module.__file__:
                monitoring.set_local_events(TOOL, code, monitoring.events.LINE)
                lines.add(code.co_firstlineno)  # for the default values
            return monitoring.DISABLE

        monitoring.use_tool_id(TOOL, "mutants")
        monitoring.register_callback(TOOL, monitoring.events.LINE, note)
        monitoring.register_callback(TOOL, monitoring.events.PY_START, watch)
        monitoring.set_events(TOOL, monitoring.events.PY_START)
        for number, item in islice(enumerate(items), self._running[0] + 1, None):
            self._running[0], began = number, time.process_time()
            monitoring.restart_events()
            signal.setitimer(signal.ITIMER_PROF, self._budget / 3)
            self._run(item)
            signal.setitimer(signal.ITIMER_PROF, 0)
            log.write(
                json.dumps([time.process_time() - began, number, item.nodeid, [*lines]]).encode() + b"\n"
            )
            lines.clear()

    def _run(self, item: pytest.Function) -> None:
        """Run a test, without pytest if possible: its protocol takes ten times as long as most tests."""
        if not _is_plain(item):
            runtestprotocol(item, log=False, nextitem=None)
            return
        try:
            item.obj(**_get_parameters(item))
        except pytest.skip.Exception:
            pass
        except BaseException as error:
            self._fail(item, error)

    def _fail(self, item: pytest.Item, error: BaseException) -> None:
        if not self._is_mutated:
            raise TrialError(f"{item.nodeid} fails without a mutant") from error
        os._exit(0)  # a report would take longer than most tests


def _get_parameters(item: pytest.Function) -> dict[str, object]:
    return item.callspec.params if hasattr(item, "callspec") else {}


def _is_plain(item: pytest.Function) -> bool:
    """Return whether a test needs only its parameters. The fixtures of all tests clean up, as a fork does."""
    info, parameters = item._fixtureinfo, _get_parameters(item)
    is_special = inspect.iscoroutinefunction(item.obj) or item.get_closest_marker("skipif")
    if is_special or parameters.keys() != set(info.argnames):
        return False
    return all(
        isinstance(last, DirectParamFixtureDef) if name in info.argnames else last.baseid in ("", "tests")
        for name, (*_, last) in info.name2fixturedefs.items()
    )


def _mutate(module: ModuleType, variant: Variant) -> None:
    """Replace the code of a function, so that all who have imported it get the mutant."""
    owner, _, name = variant.mutant.function.rpartition(".")
    scope = vars(getattr(module, owner) if owner else module)
    function = getattr(scope[name], "__func__", scope[name])
    names = {**vars(module), **scope}  # for the default values
    source = variant.source
    if function.__closure__:  # the new code must use the same cell, even if the mutant has lost its super()
        source = f"class Owner:\n{indent(source, ' ')}\n     __class__"
    exec(compile(source, module.__file__, "exec"), names)
    if function.__closure__:  # it calls super(), which compiles only in a class
        names = vars(names["Owner"])
    for part in ("__code__", "__defaults__", "__kwdefaults__"):
        setattr(function, part, getattr(names[name], part))


def _fork[T](work: Callable[[], T]) -> T | None:
    """Return the result of work in a fork, or None when a test has failed or has taken too long."""
    reading, writing = os.pipe()
    if not (pid := os.fork()):
        try:
            with open(writing, "wb") as pipe:
                try:
                    pickle.dump(work(), pipe)
                except MemoryError:
                    pass  # the mutant has left too little for pytest itself
                except BaseException:
                    pickle.dump(TrialError(traceback.format_exc()), pipe)
        finally:
            os._exit(0)
    os.close(writing)
    with open(reading, "rb") as pipe:
        sent = pipe.read()
    os.waitpid(pid, 0)
    if isinstance(result := pickle.loads(sent) if sent else None, TrialError):
        raise result
    return result
