"""The state that a member keeps on disk in order to resume as the same member after a restart."""

from typing import NamedTuple

from rapid.consensus.instance import LastVote
from rapid.consensus.statements import NO_RANK, Rank
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import ClusterId, Member


class DurableState(NamedTuple):
    """The state that must be stored before the messages that depend on it are sent.

    A voter that forgot a promise or a vote could contradict it.
    """

    member: Member
    """The process as the configuration has it, or with the node id under which it asks for admission."""
    configuration: Configuration | None
    """The newest known configuration, which may have evicted it; None before its first admission."""
    predecessors: tuple[ClusterId, ...] = ()
    """The clusters that this one has replaced by force."""
    promised: Rank = NO_RANK
    """The highest rank that it has promised in the agreement on the next configuration."""
    voted: LastVote = (NO_RANK, None)
    """The rank and value of the last vote in that agreement."""
    proposal: Cut | None = None
    """The contents of the value voted for."""
    arguments: Member | None = None
    """The metadata and the vote that the process was started with; None in a file of format 1."""
    preferred: Member | None = None
    """The metadata and the vote after the application's updates."""
    recent: bool = False
    """Whether its cluster has granted no lease since it was founded."""
