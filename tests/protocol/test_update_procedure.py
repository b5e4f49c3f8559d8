"""A member asks for its update again and again, since messages may be lost and voters may have failed."""

from dataclasses import replace

from rapid.overlay.configuration import Configuration
from rapid.protocol.epoch.audience import rotated
from rapid.protocol.messages import UpdateRequest
from rapid.protocol.outputs import Send
from rapid.protocol.update_procedure import UpdateProcedure
from tests.protocol.harness import at
from tests.protocol.process import LAN, state_of
from tests.protocol.situations import HERE
from tests.protocol.test_context import context_of


def test_after_its_own_reports_a_non_voter_asks_five_voters_at_a_time_and_its_observers() -> None:
    members = [replace(one, votes=one.endpoint != at(0)) for one in state_of(16).configuration.members]
    mine = Configuration.of(HERE, 7, members, LAN.k)
    context = context_of(mine)
    wanted = replace(context.member, metadata={"zone": "b"})
    update = UpdateProcedure(context, wanted, 3.0)
    assert update.due == 3.0
    assert not any(update.ask(mine, update.due) for _ in range(3))
    assert not context.outbox.drain()
    assert update.due == 3.0 + 3 * LAN.join_attempt_timeout
    assert update.ask(mine, update.due)
    request = UpdateRequest(at(0), wanted, HERE, 7)
    asked = dict.fromkeys((*rotated(mine.voters, at(0))[:5], *mine.observers(at(0))))
    assert context.outbox.drain() == [Send(one, request) for one in asked]
