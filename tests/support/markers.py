"""Marks some of a test's parameters as slow."""

import pytest

SLOW = pytest.mark.slow
_Param = type(pytest.param())


def slow_for(values, *names):
    """Return the parameters, with the named ones marked. A name is a value, its ``__name__``, or an id."""
    return _mark(values, names, slow=True)


def slow_except(values, *names):
    """Return the parameters, with all but the named ones marked."""
    return _mark(values, names, slow=False)


def _mark(values, names, *, slow):
    cases = [one if isinstance(one, _Param) else _wrap(one) for one in values]
    if unknown := [name for name in names if not any(_is_named(case, name) for case in cases)]:
        raise ValueError(f"no parameter has the name {unknown[0]!r}")
    return [
        pytest.param(*case.values, id=case.id, marks=[*case.marks, SLOW])
        if any(_is_named(case, name) for name in names) == slow
        else case
        for case in cases
    ]


def _wrap(value):
    return pytest.param(*value) if isinstance(value, tuple) else pytest.param(value)


def _is_named(case, name):
    first = case.values[0]
    return name in (case.id, case.values, first, getattr(first, "__name__", None))
