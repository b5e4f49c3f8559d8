"""The few combinations of parameters that show each value of each of them: see the mark ``each_value``."""

from collections import Counter
from collections.abc import Hashable, Mapping


def few(combinations: Mapping[str, Mapping[str, Hashable]]) -> set[str]:
    """Choose by name, in turn that with the most new values, and of equal ones that with the rarest."""
    left = {name: list(parameters.items()) for name, parameters in combinations.items()}
    shown: Counter[tuple[str, Hashable]] = Counter()

    def use(name: str) -> tuple[int, int]:
        times = [shown[value] for value in left[name]]
        return times.count(0), -sum(times)

    while left and use(best := max(left, key=use))[0]:
        shown.update(left.pop(best))
    return {*combinations} - {*left}
