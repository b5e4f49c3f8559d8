"""The runtime adds remedies to a joiner's reason, and removes one, by causes alone."""

import pytest

from rapid._member.runtime.causes import explain_join
from rapid._member.transport.resolver import explain_delay
from rapid.overlay.member import Endpoint
from rapid.protocol.reasons import Cause, Reason


@pytest.mark.parametrize(("unresolved", "is_advised"), [("a.example:7400", False), ("b.example:7400", True)])
def test_nobody_is_told_to_start_a_seed_that_was_never_asked(unresolved, is_advised):
    silent = [Endpoint("a.example", 7400)]
    reason = Reason("no seed answered", Cause.NO_FOUNDER, remedy="start it", silent_seeds=silent)
    told = str(explain_join(reason.prefix("too late: "), {unresolved: explain_delay(1.0)}))
    assert ("start it" in told, f"{unresolved}: its name was not resolved" in told) == (is_advised, True)


def test_seeds_with_another_secret_share_one_sentence():
    errors = dict.fromkeys(("a:1", "b:1", "c:1"), Reason("the secrets differ", Cause.TLS))
    told = str(explain_join(Reason("no seed answers"), errors))
    assert told == "a:1, b:1, c:1: the secrets differ; no seed answers"


def test_nobody_is_told_to_start_a_seed_that_has_another_secret():
    silent = [Endpoint("a", 1), Endpoint("b", 1)]
    reason = Reason("no seed answered", Cause.NO_FOUNDER, remedy="start them", silent_seeds=silent)
    told = str(explain_join(reason, {"a:1": Reason("the secrets differ", Cause.TLS)}))
    assert told == "a:1: the secrets differ; no seed answered"
