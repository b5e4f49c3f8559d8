"""The arguments with which singletons and shards call the application's functions."""

from rapid._base.callables import require_function

_ARGUMENTS = {
    "run": ("token",),
    "handle": ("payload", "token"),
    "drain": ("token",),
    "save": (),
    "restore": ("state",),
}


def require_work(*item: str, on_thread: bool = False, **functions: object) -> None:
    """Raise :class:`SettingsError` unless ``run``, ``handle`` and so on accept their documented arguments.

    Args:
        item: The name of the first argument, for a context that passes its items.
        on_thread: Whether the functions are those of :mod:`rapid.blocking`.
        functions: The functions by option name. None is skipped.
    """
    for field, function in functions.items():
        if function is not None:
            stop = ("stop",) if on_thread and field in ("run", "drain") else ()
            names = (*item, *_ARGUMENTS[field], *stop)
            kind = "a function" if on_thread else "an async function"
            require_function(field, function, len(names), f"{kind} such as {field}({', '.join(names)})")
