"""Chooses a member's response to a rival's message. The first row that applies decides.

======================================================================  ============
The rival outranks this cluster, and the member can move there.         ``MOVE``
The rival outranks this cluster.                                        ``YIELD``
This cluster is about to begin work, and meets the rival just now.      ``PAUSE``
The rival may have worked during this member's absence.                 ``PAUSE``
Otherwise.                                                              ``CONTINUE``
======================================================================  ============
"""

from enum import Enum, auto
from typing import NamedTuple


class Verdict(Enum):
    """The effect of one message from a rival."""

    MOVE = auto()
    """As ``YIELD``, and the member asks the rival to admit it."""
    YIELD = auto()
    """The embargo restarts, and names the rival."""
    PAUSE = auto()
    """The embargo restarts, so that any leases of the rival end first."""
    CONTINUE = auto()


class Encounter(NamedTuple):
    """The facts that decide the response to a rival's message."""

    is_outranked: bool = False
    rival_has_quorum: bool = False
    is_invited: bool = False
    """Whether the two clusters are related directly, or the rival has this member as its seed."""
    is_recent: bool = False
    """Whether this cluster has never granted a lease."""
    may_move: bool = False
    """Whether the member's options allow a move, and no pause after a failed one is running."""
    may_begin_work: bool = False
    is_known: bool = False
    """Whether the two have compared their ranks within the last embargo's duration."""
    rival_has_yielded: bool = False
    rival_may_have_worked: bool = False


def judge(facts: Encounter) -> Verdict:
    """Return the verdict of the table above."""
    if facts.is_outranked:
        # a mere contact may belong to another service, but a new cluster has nothing to lose
        is_welcome = facts.is_invited or facts.is_recent
        return Verdict.MOVE if is_welcome and facts.rival_has_quorum and facts.may_move else Verdict.YIELD
    if facts.may_begin_work and not (facts.is_known or facts.rival_has_yielded):
        return Verdict.PAUSE  # the two may have compared their ranks just as one began to work
    return Verdict.PAUSE if facts.rival_may_have_worked and facts.rival_has_quorum else Verdict.CONTINUE
