"""A pytest plugin that writes what became of each test into ``roll-call.json``.

``behaviour.py`` copies it beside the tests of a release. It imports nothing of this checkout.
"""

import json

import pytest

FILE = "roll-call.json"
BROKEN = "cannot be collected"
_fates = {}
"""By the id of a test, or of a file without any: why it did not run, or None if it did."""


def pytest_collectreport(report):
    if report.skipped:
        _fates[report.nodeid] = _explain_skip(report)
    elif report.failed:
        _fates[report.nodeid] = BROKEN


def pytest_deselected(items):
    for item in items:
        # the markers that the release declares and its `make test` excludes
        excluded = item.config.getoption("markexpr").split()
        markers = sorted({marker.name for marker in item.iter_markers() if marker.name in excluded})
        if markers:
            _fates[item.nodeid] = f"has the marker {', '.join(markers)}, which the release's make test omits"


def pytest_collection_finish(session):
    if session.config.getoption("collectonly"):
        _fates.update(dict.fromkeys(item.nodeid for item in session.items))


def pytest_runtest_logreport(report):
    if report.skipped and not hasattr(report, "wasxfail"):
        _fates[report.nodeid] = _explain_skip(report)
    else:
        _fates.setdefault(report.nodeid, None)


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish(session):
    if not hasattr(session.config, "workerinput"):  # the workers of xdist report to their controller
        (session.config.rootpath / FILE).write_text(json.dumps(_fates))


def _explain_skip(report):
    return f"skips itself: {report.longrepr[2].removeprefix('Skipped: ')}"
