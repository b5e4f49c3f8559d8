"""The durable state is put out when it has changed, and only then."""

from __future__ import annotations

from rapid.consensus.statements import FAST, Prepare, Rank
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.messages import GossipBatch
from rapid.protocol.outputs import Save
from rapid.protocol.persistence import Persistence
from tests.protocol.harness import at
from tests.protocol.process import removal, state_of
from tests.protocol.situations import FORMER, HERE
from tests.protocol.test_context import FIVE, context_of


def test_each_view_promise_and_vote_is_saved_once() -> None:
    context = context_of(FIVE)
    context.lineage.enter((FORMER,))
    persistence, epoch = Persistence(context), Epoch(context, FIVE, 0.0)
    state, cut = state_of(5)._replace(configuration=FIVE), removal(FIVE, 4)
    assert persistence.changes(epoch) == Save(state)
    assert persistence.changes(epoch) is None

    epoch.agreement.propose(cut, 0.0)
    state = state._replace(promised=FAST, voted=(FAST, cut.digest), proposal=cut)
    assert persistence.changes(epoch) == Save(state)

    epoch.receive(GossipBatch(at(1), HERE, 7, prepares=(Prepare(Rank(2, 1)),)), 0.0)
    assert persistence.changes(epoch) == Save(state._replace(promised=Rank(2, 1)))
    assert persistence.changes(epoch) is None


def test_the_state_is_discarded_once_when_the_membership_ends() -> None:
    context = context_of(FIVE)
    persistence = Persistence(context)
    assert persistence.changes(None) is None
    persistence.changes(Epoch(context, FIVE, 0.0))
    assert persistence.changes(None) == Save(None)
    assert persistence.changes(None) is None
