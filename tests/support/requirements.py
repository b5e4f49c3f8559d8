"""Skips the tests that this system cannot run. In CI on Linux, only ``MAY_SKIP`` may be skipped."""

import os

import pytest

from rapid._base.system import name_system

MAY_SKIP = (
    # `make windows` and `make macos` run these
    "needs Windows",
    "needs Wine",
    "needs another system",
    # `make torchrun-handler` runs this file, with the 6 GB of PyTorch
    "could not import 'torch.",
    # a combination of parameters that has no meaning
    "not applicable",
    "only Sentry",
)
"""How the reasons begin."""


def _refuse_skip(report):
    if report.skipped and os.environ.get("CI") and name_system() == "Linux":
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if not reason.startswith(MAY_SKIP):
            report.outcome, report.longrepr = "failed", f"CI must not skip this test: {reason}"
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    return _refuse_skip((yield))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    report = yield
    return report if hasattr(report, "wasxfail") else _refuse_skip(report)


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
