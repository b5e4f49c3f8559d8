"""Stragglers: members of a replaced cluster that may not know of the new one."""

from __future__ import annotations

from math import inf
from random import Random

from rapid.consensus.quorum import classic_quorum
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Endpoint
from rapid.protocol.cluster_discovery import seed_probe_pause
from rapid.settings import Settings

ROUNDS = 20
"""How often members of the new cluster are probed that have not answered from there."""
DAY = 86400.0
"""How long stragglers are probed, in seconds."""
INTRODUCTIONS = 5
"""How often an unknown cluster is notified, because it may have the same origin."""
UNKNOWN_LIMIT = 16
"""How many unknown clusters are remembered."""
NOTICES_LIMIT = 1024
"""How many peers are notified within the pause."""
NOTICE_PAUSE = 0.25
"""The least time between two notices to one peer, in probe timeouts."""


class Stragglers:
    """Chooses the stragglers to probe; they are notified when they answer. ``due`` is the next time to
    :meth:`wake`.

    Those that belong to the new cluster are probed at once, all together and a few times. The others are
    probed one at a time, as often as seeds, for a day.
    """

    def __init__(self, settings: Settings, rng: Random) -> None:
        self._settings = settings
        self._rng = rng
        self._waiting: dict[Endpoint, None] = {}
        self._urgent: dict[Endpoint, None] = {}
        self._founded: Configuration | None = None
        """The cluster that this member has founded, while its members are probed."""
        self._strangers: dict[Endpoint, None] = {}
        """Addresses of stragglers at which another process answers now."""
        self._rounds = 0
        self._rare_at = inf
        self._urgent_at = inf
        self._ends = -inf

    @property
    def due(self) -> float:
        # read with each input, so without a call
        return self._rare_at if self._rare_at < self._urgent_at else self._urgent_at

    def __contains__(self, endpoint: object) -> bool:
        return endpoint in self._waiting or endpoint in self._strangers

    def begin(
        self, me: Endpoint, old: Configuration, new: Configuration, now: float, *, urgent: bool
    ) -> None:
        """Begin to probe the members of ``old``. ``urgent``: this member has founded the new cluster."""
        self._waiting |= dict.fromkeys(endpoint for endpoint in old.endpoints if endpoint != me)
        self._urgent = dict.fromkeys(e for e in new.endpoints if e != me) if urgent else {}
        self._founded = new if urgent else None
        self._rounds = 0
        self._ends = now + DAY
        self._rare_at = now + seed_probe_pause(self._settings, new.size, self._rng) if self._waiting else inf
        self._urgent_at = now + self._settings.probe_timeout / 2 if self._urgent else inf

    def heard(self, endpoint: Endpoint) -> None:
        """Stop probing an address at which a member of the new cluster answers."""
        if not (self._waiting or self._urgent or self._strangers):  # as with nearly every probe
            return
        self._waiting.pop(endpoint, None)
        self._urgent.pop(endpoint, None)
        self._strangers.pop(endpoint, None)

    def give_up(self, endpoint: Endpoint) -> None:
        """Stop probing an address at which an unrelated process answers."""
        if endpoint in self._waiting:
            self.heard(endpoint)
            self._strangers[endpoint] = None

    def wake(self, size: int, now: float) -> list[Endpoint]:
        """Return the addresses to probe now. ``size`` is the number of members that probe stragglers."""
        chosen: list[Endpoint] = []
        if now >= self._urgent_at:
            self._rounds += 1
            chosen = list(self._urgent)
            on = bool(chosen) and self._rounds < ROUNDS
            self._urgent_at = now + self._settings.probe_timeout / 2 if on else inf
        if now >= self._rare_at:
            on = bool(self._waiting) and now < self._ends
            self._rare_at = now + seed_probe_pause(self._settings, size, self._rng) if on else inf
            if on:
                chosen.append(self._rng.choice(list(self._waiting)))
        return list(dict.fromkeys(chosen))

    def take_failed(self) -> Configuration | None:
        """Return the founded cluster, once, if too few members have followed to reach a quorum."""
        founded = self._founded
        if founded is None or self._urgent_at != inf:
            return None
        self._founded = None
        there = founded.voter_count - founded.count_voters(self._urgent)
        return founded if there < classic_quorum(founded.voter_count) else None

    def close(self) -> None:
        """Forget them: this process is no longer in the new cluster."""
        self._waiting.clear()
        self._urgent.clear()
        self._strangers.clear()
        self._founded = None
        self._rare_at = self._urgent_at = inf


class Notices:
    """Limits how often peers are notified of the new cluster."""

    def __init__(self, settings: Settings) -> None:
        self._pause = NOTICE_PAUSE * settings.probe_timeout
        self._notified: dict[Endpoint, float] = {}
        self._unknown: dict[ClusterId, int] = {}

    def due(self, peer: Endpoint, now: float) -> bool:
        """Whether to notify this peer now."""
        notified = self._notified
        while (first := next(iter(notified), None)) is not None and notified[first] + self._pause <= now:
            del notified[first]
        if peer in notified or len(notified) >= NOTICES_LIMIT:
            return False
        notified[peer] = now
        return True

    def may_be_related(self, cluster_id: ClusterId) -> bool:
        """Whether this unknown cluster may be related: it was notified too few times to be sure."""
        return self._unknown.get(cluster_id, 0) < INTRODUCTIONS

    def introduced(self, cluster_id: ClusterId) -> None:
        """A member of that cluster was notified."""
        count = self._unknown.pop(cluster_id, 0) + 1
        self._unknown[cluster_id] = count
        if len(self._unknown) > UNKNOWN_LIMIT:
            del self._unknown[next(iter(self._unknown))]
