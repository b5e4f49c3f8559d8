"""Detects changes of a process's durable state."""

from rapid.protocol.context import Context
from rapid.protocol.durable import DurableState
from rapid.protocol.epoch.epoch import Epoch
from rapid.protocol.outputs import Save
from rapid.protocol.parts import State
from rapid.protocol.states import Departing, New


class Persistence:
    """Detects when the state file must be rewritten, by comparing the durable state with the last one saved.

    The state names the cluster until a leave is agreed. Outside a cluster it has the node id under which
    the process asks for admission: the cluster may admit that id and need its vote after a restart.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._last: DurableState | None = None
        self._left_epoch: Epoch | None = None
        """The epoch in which a leave was decided that no other member is known to have learned."""

    def changes(self, state: State) -> Save | None:
        """Return the state to store now; None when it has not changed."""
        if isinstance(state, Departing):
            self._left_epoch = state.last_epoch
        present = None if isinstance(state, New) or self._context.has_left else self._describe(state)
        if present == self._last:
            return None
        self._last = present
        return Save(present)

    def _describe(self, state: State) -> DurableState:
        context, last = self._context, self._last
        present = DurableState(
            context.member,
            context.configuration,
            context.lineage.ids,
            arguments=context.identity.arguments,
            preferred=context.identity.preferred,
            recent=context.embargo.recent,
        )
        if state.move is not None and (arrival := state.move.arrival) is not None:
            # it has asked for its removal here, so another process must not continue as this member
            return present._replace(
                member=state.move.member,
                configuration=arrival.configuration,
                predecessors=arrival.predecessors,
            )
        if self._left_epoch is not None:
            present = present._replace(configuration=self._left_epoch.configuration)
        if (epoch := self._left_epoch or state.epoch) is not None:
            agreement = epoch.agreement
            promised, voted = agreement.instance.promised, agreement.instance.voted
            proposal = None if voted[1] is None else agreement.proposals[voted[1]]
            return present._replace(promised=promised, voted=voted, proposal=proposal)
        if last is not None and last.configuration is present.configuration:  # a closed seat keeps its votes
            return present._replace(promised=last.promised, voted=last.voted, proposal=last.proposal)
        return present
