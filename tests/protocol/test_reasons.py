"""Texts carry their causes, also those that other releases send."""

from rapid.protocol.frozen_texts import HESITATES, decode, find_required_setting
from rapid.protocol.reasons import Cause, Reason, combine


def test_a_combined_text_keeps_the_causes_of_its_parts():
    reason = combine(Reason("no TLS", Cause.TLS, None), "", None, decode(HESITATES), "plain")
    assert reason == f"no TLS; {HESITATES}; plain"
    assert reason.causes == {Cause.TLS: "no TLS", Cause.HESITATION: HESITATES}


def test_only_a_refusal_because_of_k_h_or_l_names_a_required_setting():
    assert find_required_setting("a:1 refused: its h is 8, this cluster's is 9") == "h=9"
    assert find_required_setting("its protocol version is 2, this cluster's is 1") is None
