"""One round of a joiner: the peers that it asks one after another."""

from collections.abc import Container, Iterable, Sequence

from rapid.overlay.member import Endpoint

PEERS_LIMIT = 1024
"""The maximum number of peers added to a round after it has begun."""


class JoinRound:
    """The peers that a joiner has yet to ask for admission in one round; each once, unless postponed."""

    def __init__(self, me: Endpoint, peers: Iterable[Endpoint]) -> None:
        self._waiting = list(dict.fromkeys(peers))
        self._known = {me, *self._waiting}
        self._postponed: set[Endpoint] = set()
        self._room = PEERS_LIMIT
        self.is_whole = True

    def __len__(self) -> int:
        """Return how many peers are still to be asked."""
        return len(self._waiting)

    def take(self) -> Endpoint:
        """Remove and return the next peer to ask."""
        return self._waiting.pop(0)

    def put_first(self, peer: Endpoint) -> None:
        """Ask this peer next, even if it was asked before."""
        if self._room:
            self._room -= 1
            self._known.add(peer)
            self._waiting = [peer, *(other for other in self._waiting if other != peer)]

    def add(self, peers: Sequence[Endpoint]) -> None:
        """Ask these peers as well, except those that this round already has."""
        new = [peer for peer in dict.fromkeys(peers) if peer not in self._known][: self._room]
        self._room -= len(new)
        self._known.update(new)
        self._waiting += new

    def drop(self, peers: Container[Endpoint]) -> None:
        self._waiting = [peer for peer in self._waiting if peer not in peers]

    def cut_short(self) -> None:
        """Ask no further peer, except those that are added later."""
        if self.is_whole:
            self._known.difference_update(self._waiting)
            self._waiting, self.is_whole = [], False

    def repeat(self, peer: Endpoint, times: int) -> None:
        """Ask this peer so many more times, after all others."""
        self._waiting += [peer] * times

    def postpone(self, peer: Endpoint) -> bool:
        """Ask this peer again after all others; return False if that was done before."""
        if peer in self._postponed:
            return False
        self._postponed.add(peer)
        self._waiting.append(peer)
        return True
