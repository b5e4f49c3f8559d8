"""How often a member without a vote resends its reports."""

from rapid.protocol.epoch.resend import ResendBackoff
from rapid.settings import Settings
from tests.protocol.builders import configuration


def test_the_pause_doubles_until_there_is_a_new_report() -> None:
    resend = ResendBackoff(configuration(3), Settings(probe_interval=1.0, quorum_timeout=60.0))
    assert [now for now in range(10) if resend.take_turn(now)] == [0, 1, 3, 7]
    resend.reset()
    assert [now for now in range(10, 20) if resend.take_turn(now)] == [10, 11, 13, 17]
