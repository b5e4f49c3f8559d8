"""Tracks addresses at which a process answers under another endpoint: host names, NATs and load balancers.

A balancer chooses a process for each connection. A member that kept its connection to such a seed would only
ever meet that process, which may be itself. So it connects anew for each question, and less often once the
same process has answered many times.
"""

from collections import Counter

from rapid._base.log import log
from rapid._base.values import record
from rapid.overlay.bounded import BoundedDict
from rapid.overlay.member import Endpoint
from rapid.protocol.messages import JoinReply, JoinStatus, Message, ProbeAck

CONVINCING = 20
"""The number of consecutive connections to one process after which an address counts as that process's own. A
random choice between two processes gives such a run once in a million times."""
REMEMBERED = 256
BALANCED = "an address leads to several processes"


@record
class _Alias:
    responder: Endpoint
    previous: Endpoint | None = None
    repeats: int = 0
    redial_at: float = 0.0
    is_balanced: bool = False


class Aliases:
    """Decides when to reconnect to an address that may be a load balancer, to reach its other processes.

    A connection is renewed at least once in ``lifetime`` seconds.
    """

    def __init__(self, lifetime: float, stats: Counter[str]) -> None:
        self._lifetime, self._stats = lifetime, stats
        self._aliases = BoundedDict[Endpoint, _Alias](REMEMBERED)

    def find_responder(self, address: Endpoint) -> Endpoint:
        """Return the endpoint of the process that last answered at this address, or else the address."""
        return alias.responder if (alias := self._aliases.get(address)) else address

    def on_answer(self, address: Endpoint, answer: Message, now: float) -> bool:
        """Record an answer whose sender differs from the dialled address, and return whether to reconnect."""
        alias = self._aliases[address] = self._aliases.get(address) or _Alias(answer.sender)
        if answer.sender != alias.responder:
            # one change may be a name that has moved, but a name does not move back
            if answer.sender == alias.previous and not alias.is_balanced:
                alias.is_balanced = True
                self._stats["balanced_addresses"] += 1
                log.warning(
                    BALANCED, endpoint=str(address), remedy="prefer seeds that each lead to a single process"
                )
            alias.previous, alias.responder, alias.repeats = alias.responder, answer.sender, 0
        if not _is_final(answer) or (alias.repeats >= CONVINCING and now < alias.redial_at):
            return False
        alias.repeats, alias.redial_at = alias.repeats + 1, now + self._lifetime
        return True


def _is_final(answer: Message) -> bool:
    """Return whether an answer is the last for its request. A seed may send a joiner further replies."""
    if isinstance(answer, JoinReply):
        return answer.status is not JoinStatus.WAITING and not answer.crowd
    return isinstance(answer, ProbeAck)
