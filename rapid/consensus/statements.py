"""The statements of voters in one agreement. A bitmap stands for several: bit i is the voter at index i."""

from typing import NamedTuple

from rapid.overlay.cut import CutDigest


class Rank(NamedTuple):
    """A round and the index of its coordinator among the voters. Ranks are totally ordered."""

    round: int
    coordinator: int


FAST = Rank(1, 0)
NO_RANK = Rank(0, 0)
ROUND_LIMIT = 1 << 31


class Prepare(NamedTuple):
    """A coordinator begins a classic round (phase 1a)."""

    rank: Rank


class Promise(NamedTuple):
    """Voters promise to ignore ranks below ``rank`` (phase 1b). Their last vote was ``digest`` at ``vrank``.

    Voters that had not voted have ``NO_RANK`` as ``vrank`` and None as ``digest``.
    """

    rank: Rank
    vrank: Rank
    digest: CutDigest | None
    voters: int


class Accept(NamedTuple):
    """The value that the coordinator has picked for its round (phase 2a)."""

    rank: Rank
    digest: CutDigest


class Vote(NamedTuple):
    """Voters have voted for ``digest`` at ``rank``, in the fast round or in a classic one (phase 2b)."""

    rank: Rank
    digest: CutDigest
    voters: int
