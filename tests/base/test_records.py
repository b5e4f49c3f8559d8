"""A record behaves as a dataclass with slots does."""

from dataclasses import dataclass, replace

import pytest

from rapid._base.values import record


@pytest.mark.parametrize("define", [record, dataclass(slots=True)], ids=["record", "dataclass"])
def test_values_are_compared_and_shown_by_their_class_and_fields(define):
    @define
    class Sent:
        to: str
        size: int = 0

    @define
    class Received:
        to: str
        size: int = 0

    assert Sent("a") == Sent(to="a", size=0)
    assert Sent("a") != replace(Sent("a"), size=1)
    assert Sent("a") != Received("a")
    assert repr(Sent("a", 2)) == f"{Sent.__qualname__}(to='a', size=2)"
    assert not hasattr(Sent("a"), "__dict__")
    with pytest.raises(TypeError):
        hash(Sent("a"))
