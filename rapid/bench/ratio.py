"""Compares two samples: their ratio with a confidence interval, and a rank test where no ratio exists."""

from __future__ import annotations

import math
from collections.abc import Sequence
from statistics import NormalDist, fmean, median, variance
from typing import NamedTuple

from rapid.bench.tables import NOTHING

CONFIDENCE = 0.99
"""A table has many rows, and at 95 % one of them would often differ by chance."""
FEWEST_RUNS = 3
UNDECIDED = "the runs cannot tell them apart"
METHOD = (
    f"A ratio compares geometric means, and has a {100 * CONFIDENCE:g} % confidence interval (Welch's, on the"
    " logarithms)."
)
_FEWEST_EQUAL = 5
"""The runs after which counts that never varied are taken to be constant."""
_NEGLIGIBLE = 0.03
"""Smaller differences also come from the lengths of paths and the layout of memory."""
_LIKELY, _CLEAR = 0.1, 0.02
"""The p-values below which a difference is called likely and clear."""


class Difference(NamedTuple):
    """How the median of one sample differs from that of another."""

    share: float | None
    """The change relative to the first median. None when that is 0."""
    luck: float
    """The p-value: the probability of such a difference if both samples had the same distribution."""

    def __str__(self) -> str:
        if self.share is None:
            return NOTHING
        return f"{100 * self.share:+.0f} %"

    @property
    def certainty(self) -> str:
        """The significance of the difference, as text."""
        degree = "clear" if self.luck < _CLEAR else "likely" if self.luck < _LIKELY else "not sure"
        return f"{degree} (p = {self.luck:.2g})"


def difference(before: Sequence[float], after: Sequence[float]) -> Difference:
    """Compare two samples, neither of them empty, by their medians and the rank test of Mann and Whitney."""
    first, second = median(before), median(after)
    share = 0.0 if first == second else (second - first) / first if first else None
    wins = sum((a > b) + (a == b) / 2 for a in before for b in after)
    pairs = len(before) * len(after)
    deviation = math.sqrt(pairs * (len(before) + len(after) + 1) / 12)
    # the normal distribution is continuous and the number of wins is not: hence one half less
    distance = max(0.0, abs(wins - pairs / 2) - 0.5) / deviation
    return Difference(share, 2 * NormalDist().cdf(-distance))


class Ratio(NamedTuple):
    """One sample divided by another. Only positive samples have a ``value``, and few runs no ``interval``."""

    value: float | None
    interval: tuple[float, float] | None
    verdict: str

    def __str__(self) -> str:
        if self.value is None:
            return NOTHING
        return f"{self.value:.2f}" + (" ({:.2f} to {:.2f})".format(*self.interval) if self.interval else "")


def estimate_ratio(before: Sequence[float], after: Sequence[float]) -> Ratio:
    """Return ``after`` divided by ``before``. The verdict says whether ``after`` is higher or lower."""
    if not (before and after):
        return Ratio(None, None, "no successful run to compare")
    runs = min(len(before), len(after))
    if min(*before, *after) <= 0:
        is_clear = difference(before, after).luck < _CLEAR
        return Ratio(None, None, _name_direction(fmean(after) - fmean(before)) if is_clear else UNDECIDED)
    first, second = ([math.log(value) for value in sample] for sample in (before, after))
    shift = fmean(second) - fmean(first)
    are_constant = runs >= FEWEST_RUNS and len({*before}) == len({*after}) == 1 and before[0] != after[0]
    fewest = _FEWEST_EQUAL if are_constant else FEWEST_RUNS
    if runs < fewest:
        return Ratio(math.exp(shift), None, f"{UNDECIDED}; that takes {fewest} runs")
    margin = _measure_margin(first, second)
    verdict = _name_direction(shift) if abs(shift) > _NEGLIGIBLE else "nearly equal"
    interval = math.exp(shift - margin), math.exp(shift + margin)
    return Ratio(math.exp(shift), interval, verdict if abs(shift) > margin + 1e-12 else UNDECIDED)


def _name_direction(shift: float) -> str:
    return "higher" if shift > 0 else "lower"


def _measure_margin(*samples: Sequence[float]) -> float:
    """Return half the width of Welch's interval for the difference of two means."""
    errors = [variance(sample) / len(sample) for sample in samples]
    if not any(errors):
        return 0.0
    parts = (error**2 / (len(sample) - 1) for error, sample in zip(errors, samples, strict=True))
    return _find_quantile(sum(errors) ** 2 / sum(parts)) * math.sqrt(sum(errors))


def _find_quantile(freedom: float, steps: int = 4000) -> float:
    """Return the t within which Student's distribution has the share ``CONFIDENCE`` of its mass."""
    # with t = sqrt(freedom) * tan(angle), the density is proportional to cos(angle) ** (freedom - 1)
    step = math.pi / 2 / steps
    masses = [math.cos((number + 0.5) * step) ** (freedom - 1) for number in range(steps)]
    left, number = CONFIDENCE * sum(masses), 0
    while left > masses[number]:
        left -= masses[number]
        number += 1
    return math.sqrt(freedom) * math.tan((number + left / masses[number]) * step)
