"""Marks some of a test's parameters as ``slow`` or ``verify``."""

import pytest

SLOW = pytest.mark.slow
_Param = type(pytest.param())


def slow_for(values, *names):
    """Return the parameters, with the named ones marked. A name is a value, its ``__name__``, or an id."""
    return _mark(values, names, SLOW, named=True)


def slow_except(values, *names):
    """Return the parameters, with all but the named ones marked."""
    return _mark(values, names, SLOW, named=False)


def verify_except(values, *names):
    """Return seeds, sizes or long searches, with all but the named ones left to ``make verify``."""
    return _mark(values, names, pytest.mark.verify, named=False)


def _mark(values, names, mark, *, named):
    cases = [one if isinstance(one, _Param) else _wrap(one) for one in values]
    if unknown := [name for name in names if not any(_is_named(case, name) for case in cases)]:
        raise ValueError(f"no parameter has the name {unknown[0]!r}")
    return [
        pytest.param(*case.values, id=case.id, marks=[*case.marks, mark])
        if any(_is_named(case, name) for name in names) == named
        else case
        for case in cases
    ]


def _wrap(value):
    return pytest.param(*value) if isinstance(value, tuple) else pytest.param(value)


def _is_named(case, name):
    first = case.values[0]
    return name in (case.id, case.values, first, getattr(first, "__name__", None))
