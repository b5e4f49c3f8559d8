"""Public values are frozen, and applications can extend them. tests/release checks their pickles."""

import dataclasses

import pytest

import rapid


def test_a_value_refuses_fields_and_misspelled_names_alike():
    settings = rapid.Settings()
    for name in ("probe_interval", "probe_intervall"):
        with pytest.raises(dataclasses.FrozenInstanceError):
            setattr(settings, name, 3)
        with pytest.raises(dataclasses.FrozenInstanceError):
            delattr(settings, name)


def test_a_subclass_has_attributes_of_its_own():
    class Counting(rapid.WindowedDetector):
        def __init__(self):
            super().__init__(8, 2)
            self.calls = 0

    detector = Counting()
    detector.calls += 1
    assert (detector.window, detector.calls) == (8, 1)
    with pytest.raises(dataclasses.FrozenInstanceError):
        detector.window = 3
