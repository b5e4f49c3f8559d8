"""The few combinations of parameters that show each value, or each pair: see the mark ``each_value``."""

from collections import Counter
from collections.abc import Collection, Hashable, Mapping
from itertools import combinations


def few(cases: Mapping[str, Mapping[str, Hashable]], width: int, given: Collection[str] = ()) -> set[str]:
    """Return the names of the ``given`` cases, and of enough others to show each ``width`` values together.

    Each turn takes the case that shows the most new ones, and among equals that with the rarest.
    """
    left = {name: list(combinations(parameters.items(), width)) for name, parameters in cases.items()}
    shown = Counter(values for name in given for values in left.pop(name))

    def use(name: str) -> tuple[int, int]:
        times = [shown[values] for values in left[name]]
        return times.count(0), -sum(times)

    while left and use(best := max(left, key=use))[0]:
        shown.update(left.pop(best))
    return {*cases} - {*left}
