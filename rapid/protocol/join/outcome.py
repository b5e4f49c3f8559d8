"""How an attempt to join ends for a process that no cluster has admitted."""

from typing import NamedTuple

from rapid.protocol.founding_rules import Rule
from rapid.protocol.reasons import Reason


class FoundCluster(NamedTuple):
    """No cluster exists, and this process has to found it."""

    rule: Rule


class GaveUp(NamedTuple):
    """The attempt has failed: the deadline has passed, or every seed has refused this process."""

    reason: Reason


type Outcome = FoundCluster | GaveUp
