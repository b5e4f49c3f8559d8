"""The quick decorator gives classes that behave as those of the standard one."""

from __future__ import annotations

import copy
import dataclasses
import inspect
import itertools
import pickle
import pprint
from dataclasses import KW_ONLY, FrozenInstanceError, InitVar, field
from typing import ClassVar

import pytest

import rapid
from rapid import records

NAMES = ("frozen", "slots", "kw_only", "eq", "repr")
OPTIONS = [dict(zip(NAMES, values, strict=True)) for values in itertools.product((False, True), repeat=5)]


def declare(decorator, options):
    @decorator(**options)
    class Sample:
        """A class with every kind of field."""

        shared: ClassVar[int] = 1
        first: int
        second: str = "two"
        made: tuple = field(default_factory=tuple)
        fixed: int = field(default=4, init=False)
        hidden: list = field(default_factory=list, init=False, repr=False, compare=False)
        late: int = field(init=False)
        _: KW_ONLY
        named: int = 7

        def __post_init__(self) -> None:
            object.__setattr__(self, "late", self.first + 1)

    return Sample


def outcome(action):
    try:
        return action()
    except (TypeError, AttributeError, ValueError) as error:
        return type(error), str(error)


def observe(cls):
    one, same, other = cls(first=1), cls(first=1), cls(first=2, second="x" * 90, made=(3,), named=8)
    options = cls.__dataclass_params__
    return [
        str(inspect.signature(cls)),
        repr(options),
        cls.__match_args__,
        dataclasses.asdict(other),
        dataclasses.asdict(dataclasses.replace(one, second="3")),
        dataclasses.asdict(copy.deepcopy(other)),
        other.__reduce_ex__(4)[2],
        one.hidden is same.hidden,
        (one == same, one == other, one == 1),
        options.repr and (repr(one), pprint.pformat(other)),
        outcome(lambda: hash(one) == hash(same) != hash(other)),
        outcome(lambda: cls(1, "2").second),
        outcome(cls),
        outcome(lambda: cls(first=1, fixed=2)),
        outcome(lambda: setattr(one, "first", 5)),
        outcome(lambda: delattr(one, "first")),
    ]


@pytest.mark.parametrize("options", OPTIONS, ids=lambda options: "+".join(filter(options.get, options)))
def test_a_class_behaves_as_with_the_standard_decorator(options) -> None:
    assert observe(declare(records.dataclass, options)) == observe(declare(dataclasses.dataclass, options))


def test_methods_of_the_class_are_kept() -> None:
    @records.dataclass(frozen=True)
    class Own:
        """Has its own methods."""

        value: int

        def __repr__(self) -> str:
            return "own"

        def __hash__(self) -> int:
            return 5

    assert (repr(Own(1)), hash(Own(1)), Own(1) == Own(1)) == ("own", 5, True)


def test_other_features_go_to_the_standard_decorator() -> None:
    @records.dataclass(order=True)
    class Ordered:
        """Is ordered."""

        value: int

    @records.dataclass
    class Scaled:
        """Has a variable for its initialiser."""

        value: int
        factor: InitVar[int]

        def __post_init__(self, factor: int) -> None:
            self.value *= factor

    assert Ordered(1) < Ordered(2)
    assert Scaled(2, 3).value == 6


def test_a_field_without_a_default_cannot_follow_one_with_a_default() -> None:
    with pytest.raises(TypeError, match="default"):

        @records.dataclass
        class Wrong:
            """Has its fields in the wrong order."""

            first: int = 1
            second: int


def test_public_classes_can_be_pickled_matched_and_extended() -> None:
    @dataclasses.dataclass(frozen=True)
    class Extended(rapid.WindowedDetector):
        extra: int = 0

    detector = pickle.loads(pickle.dumps(rapid.WindowedDetector(8, 2)))
    match detector:
        case rapid.WindowedDetector(window, failures):
            assert (window, failures) == (8, 2)
        case _:
            pytest.fail("the class does not match")
    assert dataclasses.astuple(Extended(extra=1)) == (10, 4, 1)
    with pytest.raises(FrozenInstanceError):
        detector.window = 3
