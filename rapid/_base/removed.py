"""Errors that give the upgrade step for a method of the last release. The next release deletes them."""

from collections.abc import Callable

USE_SINGLETON = (
    "move the leader's work into rapid.singleton(); if two leaders are harmless, compare"
    " cluster.view.leader() with cluster.me"
)
USE_POOL = "write 'async with pool.use() as client:', or 'with' on a thread, and pass it your key or member"


def explain_removed[Class: type](step: str, *names: str) -> Callable[[Class], Class]:
    """Make a look-up of these methods raise AttributeError with ``step``. Type checkers reject them too."""

    def find(self: object, name: str) -> object:
        if name in names:
            raise AttributeError(f"{name}() was removed in 0.15.0; {step}")
        return object.__getattribute__(self, name)  # it raises the usual error, also that of a property

    def decorate(cls: Class) -> Class:
        setattr(cls, "__getattr__", find)  # noqa: B010 - the class declares no such method
        return cls

    return decorate
