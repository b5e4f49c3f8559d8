"""Texts carry their causes."""

from rapid.protocol.reasons import Cause, Reason, combine


def test_a_combined_text_keeps_the_causes_of_its_parts():
    reason = combine(Reason("no TLS", Cause.TLS, None), "", None, Reason("many", Cause.CROWD), "plain")
    assert reason == "no TLS; many; plain"
    assert reason.causes == {Cause.TLS: "no TLS", Cause.CROWD: "many"}
