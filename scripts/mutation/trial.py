"""Tries the mutants of one module within one pytest session.

A session for each mutant would take a second to start. So the tests are collected once, and each mutant gets
a fork in which its function has other code. It meets only the tests that reach its statement, fastest first.
"""

import gc
import importlib
import os
import pickle
import resource
import signal
import sys
import time
import traceback
from collections.abc import Callable, Sequence
from functools import partial
from textwrap import indent
from types import ModuleType
from typing import NamedTuple

import pytest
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
MEMORY_LIMIT = 2 << 30
SLOWER, SLACK = 3, 0.4
"""A test may take so many times its usual CPU time, plus so many seconds: many mutants never end."""


class TrialError(Exception):
    """The trial itself has failed, so it says nothing about a mutant."""


class _Test(NamedTuple):
    seconds: float
    number: int
    lines: set[int]
    """The lines of the module that it runs."""


def find_survivors(module: str, variants: Sequence[Variant], arguments: Sequence[str]) -> list[Variant]:
    """Return the mutants that pass the tests which these arguments of pytest select."""
    os.environ.update(VARIABLES)
    trial = _Trial(module, variants)
    if pytest.main([*OPTIONS, *arguments], plugins=[trial]) != pytest.ExitCode.OK:
        raise TrialError(f"the mutants of {module} could not be tried; see above")
    return trial.survivors


class _Trial:
    """A plugin of pytest that runs the tests once for each mutant."""

    def __init__(self, module: str, variants: Sequence[Variant]) -> None:
        self._name = module.removesuffix(".py").replace("/", ".")
        self._variants = variants
        self._is_mutated = False
        self.survivors: list[Variant] = []

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_makereport(self, item: pytest.Item, call: pytest.CallInfo[None]) -> None:
        if call.excinfo is None or call.excinfo.errisinstance(pytest.skip.Exception):
            return
        if not self._is_mutated:
            raise TrialError(f"{item.nodeid} fails without a mutant") from call.excinfo.value
        os._exit(0)  # a report would take longer than most tests

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            raise TrialError("some tests could not be collected")
        module = importlib.import_module(self._name)
        gc.freeze()  # a collection in a fork would copy all pages
        tests = _fork(partial(_trace, module, session.items))
        if tests is None:
            raise TrialError("the tests have ended without a result")
        for variant in self._variants:
            reaching = [test for test in tests if not test.lines.isdisjoint(variant.lines)]
            if _fork(partial(self._try, module, variant, reaching, session.items)):
                self.survivors.append(variant)
        return True

    def _try(
        self, module: ModuleType, variant: Variant, tests: list[_Test], items: list[pytest.Item]
    ) -> bool:
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY_LIMIT, MEMORY_LIMIT))
        _mutate(module, variant)
        self._is_mutated = True
        for test in tests:
            signal.setitimer(signal.ITIMER_PROF, SLOWER * test.seconds + SLACK)
            runtestprotocol(items[test.number], log=False, nextitem=None)
        return True


def _trace(module: ModuleType, items: list[pytest.Item]) -> list[_Test]:
    """Run the tests without a mutant, and return them with the fastest first."""
    tests, lines = [], set[int]()

    def note(frame, event, argument):
        lines.add(frame.f_lineno)
        return note

    for number, item in enumerate(items):
        began = time.process_time()
        sys.settrace(lambda frame, *_: note if frame.f_code.co_filename == module.__file__ else None)
        runtestprotocol(item, log=False, nextitem=None)
        sys.settrace(None)
        tests.append(_Test(time.process_time() - began, number, set(lines)))
        lines.clear()
    return sorted(tests)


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
