"""Finds a cluster of the same name among the *siblings*: pods that the witness does not list.

Two releases with different selectors would each see a complete list, and both would work. So a member probes
its siblings before it completes a census or resumes. Between two clusters of one name, a member with
clearance goes first, then one with a claim, and then the older pod. The other member loses its claim, and
completes no census until the witness's ``wait``, plus the margin for drift, has passed since it last found
that rival. A silent sibling is a rival only if it is older and in the same Deployment.
docs/internals/ownership.md defines census, clearance and claim.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from math import inf
from typing import NamedTuple

from rapid.overlay.bounded import BoundedDict
from rapid.overlay.member import Endpoint
from rapid.protocol.clearance.embargo import tolerated_delay
from rapid.protocol.clearance.node_context import NodeContext
from rapid.protocol.lease.drift import at_least
from rapid.protocol.messages import ProbeAck

SEARCH_VALIDITY = 0.5
"""The fraction of the witness's wait for which a search is recent enough for a census."""
REMEMBERED = 4096
NUMBER_BITS = 48


class Sibling(NamedTuple):
    """An address that the witness does not list, although the platform may run the same service there."""

    address: Endpoint
    is_older: bool
    """Whether the platform has created it before this replica."""
    has_same_owner: bool
    """Whether it belongs to the same Deployment, or a similar object."""


class SiblingSearch(NamedTuple):
    """The result of a search, begun ``at`` this time, for pods of this service that the witness omits."""

    at: float
    found: Sequence[Sibling]


@dataclass(slots=True)
class _Record:
    sibling: Sibling
    number: int
    first_asked: float
    is_rival: bool | None = None
    """None until it answers or refuses a connection."""
    is_competing: bool = False
    """Whether its last answer came from another cluster of this service."""


class Siblings:
    """Holds back exclusive work while a cluster of the same name may work in pods that the witness omits.

    It probes those pods, the *siblings*. The probes do not name this cluster, and their answers bypass the
    ranking, so the two clusters never merge.
    """

    def __init__(self, context: NodeContext, wait: float, has_claim: Callable[[], bool]) -> None:
        self._context = context
        self._has_claim = has_claim
        self._wait = wait
        self._valid_until = inf
        """When the last search is outdated. A platform that cannot search has no siblings."""
        self._records: dict[Endpoint, _Record] = {}
        self._asked = BoundedDict[int, Endpoint](REMEMBERED)
        self._rivals: dict[Endpoint, float] = {}
        """When the work at each rival's address has certainly ended, unless it is found again."""

    def on_search(self, search: SiblingSearch, now: float) -> None:
        self._valid_until = search.at + SEARCH_VALIDITY * self._wait
        known, self._records = self._records, {}
        for sibling in search.found if now < self._valid_until else ():
            self._records[sibling.address] = known.get(sibling.address) or _Record(
                sibling, 1 + self._context.rng.getrandbits(NUMBER_BITS), now
            )

    def forget_answers(self) -> None:
        """Discard the answers of the pods that the witness omits, so that each must answer a new probe."""
        self._records.clear()

    def ask(self, now: float) -> None:
        """Probe the pods that the witness omits, but that may run the same service.

        A pod in a rival cluster counts as such until it answers otherwise, refuses, or is no longer found.
        """
        self._rivals = {address: until for address, until in self._rivals.items() if now < until}
        for address, record in self._records.items():
            if record.is_rival:
                self._rivals[address] = now + at_least(self._wait)
            self._asked[record.number] = address
            self._context.probe_without_position(address, record.number)

    def on_ack(self, ack: ProbeAck, now: float) -> bool:
        """Handle a probe answer if it is from a pod that the witness omits, and return whether it is."""
        if (address := self._asked.get(ack.sequence)) is None:
            return False
        if (record := self._records.get(address)) is not None and record.number == ack.sequence:
            record.is_competing = self._is_competing(record.sibling, ack)
            record.is_rival = record.is_competing and self._goes_first(record, ack)
            if record.is_rival:
                self._rivals[address] = now + at_least(self._wait)
        return True

    def on_refused(self, address: Endpoint) -> None:
        if (record := self._records.get(address)) is not None:
            record.is_rival = False

    def is_unrelated(self, address: Endpoint) -> bool:
        """Return whether this address was probed only because it might belong to this service."""
        record = self._records.get(address)
        return address in self._asked.values() and not (record is not None and record.sibling.has_same_owner)

    def find_rivals(self, now: float) -> list[Endpoint]:
        """Return the addresses at which another cluster of this service works, or may work."""
        # silence proves nothing, because a new release may have another secret or network policy
        silent = (
            one.sibling
            for one in self._records.values()
            if one.is_rival is None and self._has_had_time(one, now)
        )
        found = [address for address, until in self._rivals.items() if now < until]
        return found + [one.address for one in silent if one.has_same_owner and one.is_older]

    def is_searched(self, now: float) -> bool:
        """Return whether the pods that the witness omits were looked up lately, and had time to answer."""
        # a competitor may begin to work just after its answer, unless it has heard this member by then
        unsure = (one for one in self._records.values() if one.is_rival is None or one.is_competing)
        return now < self._valid_until and all(self._has_had_time(one, now) for one in unsure)

    def _is_competing(self, sibling: Sibling, ack: ProbeAck) -> bool:
        view, name = self._context.configuration, self._context.outbox.cluster_name
        is_same_service = ack.cluster_name == name and bool(name or sibling.has_same_owner)
        return is_same_service and bool(ack.size) and (view is None or ack.cluster_id != view.cluster_id)

    def _goes_first(self, record: _Record, ack: ProbeAck) -> bool:
        """Return whether a pod of a competing cluster may work instead of this member.

        A pod that may grant leases wins, then one that may resume granting them, and then the older one.
        """
        # a pod without a witness resumes without a search, and does not say whether it can
        has_claim = bool(record.is_rival) if ack.sender_has_claim is None else ack.sender_has_claim
        return ack.sender_is_cleared or (
            record.sibling.is_older if has_claim == self._has_claim() else has_claim
        )

    def _has_had_time(self, record: _Record, now: float) -> bool:
        return now > record.first_asked + tolerated_delay(self._context.settings)
