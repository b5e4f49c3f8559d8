"""Checks of the arguments that an application gives. Each raises :class:`SettingsError`, which names the
argument."""

from collections.abc import Callable

from rapid.errors import SettingsError

doubt_listeners: list[Callable[[str, str], None]] = []
"""The receivers of :func:`report_doubt`. The runtime adds its log, because lower layers do no I/O."""


def report_doubt(field: str, problem: str) -> None:
    """Warn of an argument that is accepted, but probably a mistake."""
    for listener in doubt_listeners:
        listener(field, problem)


def require_whole(field: str, value: object, least: int, most: int | None = None) -> None:
    """Raise :class:`SettingsError` unless the value is an integer within these bounds."""
    if isinstance(value, int) and least <= value and (most is None or value <= most):
        return
    bounds = f"of at least {least}" if most is None else f"from {least} to {most}"
    raise SettingsError(field, f"expected an integer {bounds}, got {value!r}")


def require_number(field: str, value: object, *, whole: bool = False) -> None:
    """Raise :class:`SettingsError` unless the value is a number other than NaN (with ``whole``, an int)."""
    if whole and not isinstance(value, int):
        raise SettingsError(field, f"expected an integer, got {value!r}")
    if not isinstance(value, int | float) or value != value:
        raise SettingsError(field, f"expected a number, got {value!r}")


def require_bool(field: str, value: object) -> None:
    """Raise :class:`SettingsError` unless the value is a bool. A string such as "no" would count as True."""
    if not isinstance(value, bool):
        raise SettingsError(field, f"expected True or False, got {value!r}")


def require_callable(field: str, value: object, instead: str) -> None:
    """Raise :class:`SettingsError` unless the value is callable. ``instead`` describes a valid value."""
    if not callable(value):
        raise SettingsError(field, f"{value!r} is not callable; expected {instead}")
