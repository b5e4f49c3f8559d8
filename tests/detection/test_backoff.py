"""The backoff that all repeated messages share."""

from rapid.detection.backoff import backoff


def test_the_pause_doubles_up_to_its_limit() -> None:
    assert [backoff(0.5, repeats, 3.0) for repeats in (-1, 0, 1, 2, 3, 10**9)] == [0.5, 0.5, 1, 2, 3, 3]
    assert backoff(5.0, 4, 3.0) == 5.0, "a setting above the limit holds"
