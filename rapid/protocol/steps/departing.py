"""The behaviour of a process whose departure is agreed: it waits until another member knows the decision."""

from typing import Any

from rapid.protocol.messages import Decided, Probe, ProbeAck
from rapid.protocol.parts import Parts
from rapid.protocol.states import Departing
from rapid.protocol.steps.common import Handler, Token, answer_probe, wake_timeouts
from rapid.protocol.transitions import on_version_seen


def on_probe(parts: Parts, state: Departing, probe: Probe, token: Token, now: float) -> None:
    answer_probe(parts, state, probe, token, now)
    on_position(parts, state, probe, token, now)


def on_position(parts: Parts, state: Departing, theirs: Probe | ProbeAck, token: Token, now: float) -> None:
    last = parts.context.configuration
    if last is not None and theirs.cluster_id == last.cluster_id and last.participant(theirs.sender):
        on_version_seen(parts, theirs.sender, theirs.version, now)


def on_decided(parts: Parts, state: Departing, decided: Decided, token: Token, now: float) -> None:
    on_version_seen(parts, decided.sender, decided.version + 1, now)


def wake(parts: Parts, state: Departing, now: float) -> None:
    state.leave.remind(now)
    wake_timeouts(parts, state, now)


HANDLERS: dict[type[Any], Handler] = {Probe: on_probe, ProbeAck: on_position, Decided: on_decided}
