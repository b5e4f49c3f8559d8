"""Skips the tests that this system cannot run, and gives the reason."""

import pytest

from rapid._base.system import name_system


def _skip_if_wheel_is_missing(error):
    while error is not None:
        if isinstance(error, ModuleNotFoundError) and error.name == "uvloop" and name_system() == "Windows":
            pytest.skip("needs uvloop, which has no wheel for Windows", allow_module_level=True)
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
