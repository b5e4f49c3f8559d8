"""Each failure detector against a slow, obvious oracle, and what its description refuses."""

from collections.abc import Callable
from dataclasses import FrozenInstanceError
from itertools import accumulate, pairwise, takewhile
from math import isclose
from statistics import NormalDist, fmean, pstdev

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rapid.detection.failure_detector import (
    ConsecutiveDetector,
    FailureDetector,
    FailureDetectorFactory,
    PhiAccrualDetector,
    WindowedDetector,
)
from rapid.errors import SettingsError

Outcome = tuple[bool, float]


def outcomes(least: int = 0) -> st.SearchStrategy[list[Outcome]]:
    """Outcomes at times that advance by up to two and a half intervals."""
    gaps = st.floats(0.05, 2.5)
    return st.lists(st.tuples(st.booleans(), gaps), min_size=least, max_size=60).map(
        lambda pairs: list(
            zip((ok for ok, _ in pairs), accumulate((gap for _, gap in pairs), initial=0.0), strict=False)
        )
    )


def fed(make: FailureDetectorFactory, past: list[Outcome]) -> FailureDetector:
    failure_detector = make()
    for answered, now in past:
        failure_detector.record(answered, now)
    return failure_detector


@given(st.lists(st.booleans(), max_size=60), st.integers(1, 12), st.integers(1, 12))
def test_the_windowed_detector_counts_failures_among_the_last_probes(
    answers: list[bool], window: int, failures: int
) -> None:
    window, failures = max(window, failures), min(window, failures)
    failure_detector = WindowedDetector(window, failures)()
    for at, answered in enumerate(answers, start=1):
        failure_detector.record(answered, float(at))
        assert failure_detector.faulty is (answers[:at][-window:].count(False) >= failures)


@given(st.lists(st.booleans(), max_size=60), st.integers(1, 6))
def test_the_consecutive_detector_counts_failures_since_the_last_answer(
    answers: list[bool], failures: int
) -> None:
    failure_detector = ConsecutiveDetector(failures)()
    for at, answered in enumerate(answers, start=1):
        failure_detector.record(answered, float(at))
        run = list(takewhile(lambda answer: not answer, reversed(answers[:at])))
        assert failure_detector.faulty is (len(run) >= failures)


def phi_faulty_from(policy: PhiAccrualDetector, past: list[Outcome], now: float) -> float | None:
    """When a failed probe would be a verdict: the quantile of the distribution, all anew from the past."""
    answers = [at for answered, at in past if answered]
    intervals = [after - before for before, after in pairwise(answers)]
    intervals = intervals[-policy.window :]
    if not past:
        return None
    if not intervals:
        intervals = [now - past[-1][1]]
    silent_since = answers[-1] if answers else past[0][1]
    mean, std = fmean(intervals), pstdev(intervals)
    std = max(std, policy.min_std * mean)
    quantile = -NormalDist().inv_cdf(10**-policy.threshold)
    return silent_since + mean + policy.acceptable_pause * mean + std * quantile


@given(
    outcomes(),
    st.builds(
        PhiAccrualDetector,
        threshold=st.floats(0.5, 15.0),
        window=st.integers(1, 20),
        min_std=st.floats(0.01, 2.0),
        acceptable_pause=st.floats(0.0, 5.0),
    ),
)
def test_phi_passes_its_threshold_at_the_quantile(past: list[Outcome], policy: PhiAccrualDetector) -> None:
    failure_detector = policy()
    for at, (answered, now) in enumerate(past):
        failure_detector.record(answered, now)
        if answered:
            assert not failure_detector.faulty
            continue
        verdict_at = phi_faulty_from(policy, past[:at], now)
        if verdict_at is None or not isclose(verdict_at, now, rel_tol=1e-9):
            assert failure_detector.faulty is (verdict_at is not None and now >= verdict_at)


@given(outcomes(least=3), st.floats(1e-3, 1e3), st.floats(-1e4, 1e4))
def test_phi_does_not_depend_on_the_unit_or_origin_of_time(
    past: list[Outcome], unit: float, origin: float
) -> None:
    elsewhere = [(answered, origin + unit * now) for answered, now in past]
    one, other = PhiAccrualDetector(threshold=300.0)(), PhiAccrualDetector(threshold=300.0)()
    for (answered, now), (_, then) in zip(past, elsewhere, strict=True):
        one.record(answered, now)
        other.record(answered, then)
        assert isclose(phi(one), phi(other), rel_tol=1e-3, abs_tol=1e-3)


@given(outcomes(least=2), st.lists(st.floats(0.01, 3.0), min_size=2, max_size=8))
def test_phi_grows_with_the_silence(past: list[Outcome], gaps: list[float]) -> None:
    last = past[-1][1] + 1.0
    failure_detector = fed(PhiAccrualDetector(), [(True, -1.0), *past, (True, last)])
    before = 0.0
    for now in accumulate(gaps, initial=last):
        failure_detector.record(False, now)
        assert phi(failure_detector) >= before
        before = phi(failure_detector)
    failure_detector.record(True, now + 1.0)
    assert not failure_detector.faulty


def phi(failure_detector: FailureDetector) -> float:
    value = getattr(failure_detector, "phi")  # noqa: B009 - the type says only what every judge has
    assert isinstance(value, float)
    return value


def steady(make: FailureDetectorFactory, answers: int, silence: float) -> int:
    """How many probes fail until the verdict on one that answered ``answers`` times, each second."""
    failure_detector = fed(make, [(True, float(at)) for at in range(answers)])
    for failed in range(1, 100):
        failure_detector.record(False, answers - 1 + failed + silence)
        if failure_detector.faulty:
            return failed
    raise AssertionError("no verdict")


@pytest.mark.parametrize("answers", [0, 1, 2, 3, 10, 500])
@pytest.mark.parametrize("silence", [0.0, 0.6], ids=["refused", "silent"])
def test_all_detectors_need_about_as_many_failures_by_default(answers: int, silence: float) -> None:
    assert steady(WindowedDetector(), answers, silence) == 4
    assert steady(ConsecutiveDetector(), answers, silence) == 4
    assert steady(PhiAccrualDetector(), answers, silence) in ((4, 5) if answers else (6,))


def test_phi_tolerates_a_longer_silence_after_irregular_answers() -> None:
    lossy = [(at % 2 == 0, float(at)) for at in range(100)]
    failure_detector = fed(PhiAccrualDetector(), lossy)
    failed = 0
    while not failure_detector.faulty:
        failed += 1
        failure_detector.record(False, 99.0 + failed)
    assert failed > 6
    assert fed(WindowedDetector(), lossy).faulty


@pytest.mark.parametrize(
    "make", [WindowedDetector(1, 1), ConsecutiveDetector(1), PhiAccrualDetector(threshold=0.3)]
)
def test_each_edge_has_a_failure_detector_of_its_own(make: FailureDetectorFactory) -> None:
    one, other = make(), make()
    for at in range(9):
        one.record(False, float(at))
    assert one.faulty
    assert not other.faulty
    assert isinstance(one, FailureDetector)


def test_descriptions_of_detectors_are_frozen_and_equal_by_value() -> None:
    assert WindowedDetector() == WindowedDetector(window=10, failures=4)
    assert len({PhiAccrualDetector(), PhiAccrualDetector(8.0), ConsecutiveDetector()}) == 2
    with pytest.raises(FrozenInstanceError):
        ConsecutiveDetector().failures = 2  # type: ignore[misc]  # that is the point


@pytest.mark.parametrize(
    ("field", "make"),
    [
        ("window", lambda: WindowedDetector(window=0)),
        ("window", lambda: WindowedDetector(window=1025)),
        ("window", lambda: WindowedDetector(window=9.5)),  # type: ignore[arg-type]  # that is the point
        ("failures", lambda: WindowedDetector(failures=0)),
        ("failures", lambda: WindowedDetector(window=3, failures=4)),
        ("failures", lambda: ConsecutiveDetector(failures=0)),
        ("failures", lambda: ConsecutiveDetector(failures="4")),  # type: ignore[arg-type]  # that is the point
        ("threshold", lambda: PhiAccrualDetector(threshold=0.0)),
        ("threshold", lambda: PhiAccrualDetector(threshold=float("nan"))),
        ("threshold", lambda: PhiAccrualDetector(threshold=301.0)),
        ("window", lambda: PhiAccrualDetector(window=0)),
        ("min_std", lambda: PhiAccrualDetector(min_std=0.0)),
        ("min_std", lambda: PhiAccrualDetector(min_std=float("nan"))),
        ("acceptable_pause", lambda: PhiAccrualDetector(acceptable_pause=-1.0)),
        ("acceptable_pause", lambda: PhiAccrualDetector(acceptable_pause=float("inf"))),
    ],
)
def test_a_setting_out_of_range_is_rejected_by_name(
    field: str, make: Callable[[], FailureDetectorFactory]
) -> None:
    with pytest.raises(SettingsError, match=f"^{field}: ") as refused:
        make()
    assert refused.value.field == field


@pytest.mark.parametrize(
    "make",
    [
        lambda: WindowedDetector(1, 1),
        lambda: WindowedDetector(1024, 1024),
        lambda: ConsecutiveDetector(1),
        lambda: ConsecutiveDetector(1024),
        lambda: PhiAccrualDetector(300, 10_000, 100, 1000),
        lambda: PhiAccrualDetector(1e-9, 1, 1e-9, 0),
    ],
)
def test_settings_at_the_bounds_are_accepted(make: Callable[[], FailureDetectorFactory]) -> None:
    assert not make()().faulty


@pytest.mark.parametrize(
    ("make", "reason"),
    [
        (lambda: WindowedDetector(1025), "window: .*1024, got 1025"),
        (lambda: WindowedDetector(5, 6), "failures: .*5, got 6"),
        (lambda: ConsecutiveDetector(1025), "failures: .*1024, got 1025"),
        (lambda: PhiAccrualDetector(window=10_001), "window: .*10000, got 10001"),
        (
            lambda: PhiAccrualDetector(threshold=300.5),
            "threshold: .*300, got 300.5",
        ),
        (
            lambda: PhiAccrualDetector(min_std=100.5),
            "min_std: .*100, got 100.5",
        ),
        (
            lambda: PhiAccrualDetector(acceptable_pause=1000.5),
            "acceptable_pause: .*1000, got 1000.5",
        ),
    ],
)
def test_a_setting_just_out_of_range_is_rejected_with_the_range(
    make: Callable[[], FailureDetectorFactory], reason: str
) -> None:
    with pytest.raises(SettingsError, match=f"^{reason}"):
        make()


@pytest.mark.parametrize(("silence", "faulty"), [(5.08, False), (5.1, True)])
def test_phi_is_3_at_the_quantile_of_a_thousandth(silence: float, faulty: bool) -> None:
    """Intervals of 1 and 3: the mean is 2, the deviation 1, and one in a thousand is longer than 5.09."""
    failure_detector = fed(
        PhiAccrualDetector(threshold=3.0, acceptable_pause=0.0), [(True, 0.0), (True, 1.0), (True, 4.0)]
    )
    failure_detector.record(False, 4.0 + silence)
    assert failure_detector.faulty is faulty


def test_phi_is_zero_while_no_time_lies_between_outcomes() -> None:
    failure_detector = fed(PhiAccrualDetector(threshold=0.5), [(False, 5.0), (False, 5.0)])
    assert phi(failure_detector) == 0.0


@pytest.mark.parametrize(("window", "faulty"), [(2, True), (4, False)])
def test_phi_forgets_intervals_before_its_window(window: int, faulty: bool) -> None:
    """After 21 s with long intervals two of 1 s: a silence of 10 s is long or not."""
    answers = [(True, at) for at in (0.0, 10.0, 20.0, 21.0, 22.0)]
    failure_detector = fed(PhiAccrualDetector(window=window), answers)
    failure_detector.record(False, 32.0)
    assert failure_detector.faulty is faulty
