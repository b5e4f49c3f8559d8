"""Reasons carry their causes beside their texts."""

from dataclasses import FrozenInstanceError

import pytest

from rapid.protocol.reasons import Cause, Reason, combine


def test_a_combined_reason_keeps_the_causes_and_remedies_of_its_parts():
    crowd = Reason("many", Cause.CROWD, remedy="wait")
    reason = combine(Reason("no TLS", Cause.TLS, None), None, crowd, Reason("plain"))
    assert (str(reason), reason.causes) == ("no TLS; many; wait; plain", {Cause.TLS, Cause.CROWD})


def test_a_prefix_changes_only_the_text():
    reason = Reason("slow", Cause.SLOW_DISK, remedy="move it")
    assert reason.prefix("a: ") == Reason("a: slow", Cause.SLOW_DISK, remedy="move it")


def test_a_reason_is_a_frozen_value_that_equals_no_text():
    reason = Reason("refused", Cause.TLS)
    assert len({reason, Reason("refused", Cause.TLS), Reason("refused"), "refused"}) == 3
    with pytest.raises(FrozenInstanceError):
        reason.text = "accepted"
