"""Skips the tests that this system or this Python cannot run, and gives the reason."""

import sys
from importlib.util import find_spec

import pytest

from rapid._base.system import name_system

WHEELS_END = {"ortools": (3, 15), "grpc_tools": (3, 15)}
"""The first Python for which ``pyproject.toml`` leaves out a package. Elsewhere its absence is a failure."""


def explain_absence(module):
    """Return why a module is not installed for this Python, or None if it is, or should be."""
    package = module.partition(".")[0]
    if package in WHEELS_END and sys.version_info >= WHEELS_END[package] and not find_spec(package):
        return f"{package} has no wheel for Python {sys.version_info.major}.{sys.version_info.minor}"
    if package == "uvloop" and sys.platform == "win32":
        return "needs uvloop, which has no wheel for Windows"
    return None


def require(module):
    """Skip a test or a file whose module has no wheel. Needed only where no ImportError tells of it."""
    if reason := explain_absence(module):
        pytest.skip(reason, allow_module_level=True)


def _skip_if_wheel_is_missing(error):
    while error is not None:
        if isinstance(error, ModuleNotFoundError) and error.name:
            require(error.name)
        error = error.__cause__ or error.__context__


class _Module(pytest.Module):
    def collect(self):
        try:
            return super().collect()
        except self.CollectError as error:
            _skip_if_wheel_is_missing(error)
            raise


def pytest_pycollect_makemodule(module_path, parent):
    return _Module.from_parent(parent, path=module_path)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call():
    try:
        return (yield)
    except Exception as error:
        _skip_if_wheel_is_missing(error)
        raise


pytest_runtest_setup = pytest_runtest_call


def pytest_collection_modifyitems(items):
    if name_system() != "Linux":
        for item in items:
            if item.get_closest_marker("linux"):
                item.add_marker(pytest.mark.skip(reason="needs Linux"))
