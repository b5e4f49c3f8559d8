"""An embargo: the time during which a cluster grants no lease, because another one may be working."""

from math import inf

from rapid.overlay.member import ClusterId, Endpoint
from rapid.protocol.lease.drift import at_least
from rapid.protocol.messages import EmbargoNotice
from rapid.protocol.outbox import Outbox
from rapid.protocol.outputs import Outranked
from rapid.settings import Settings

FOUNDING = 1
"""The serial of the embargo with which a cluster begins."""
SERIALS_AHEAD = 1 << 32
"""How far the serial of a notice may be ahead: more than a cluster reaches in decades."""


def embargo_time(settings: Settings) -> float:
    """Return the seconds of an embargo (docs/internals/ownership.md).

    Members look their seeds up within two probe intervals. The lookup, a probe and its repetition then take
    three probe timeouts. And a cluster that has just learned of its lower rank works for one more lease.
    """
    return at_least(2 * settings.probe_interval + tolerated_delay(settings))


def tolerated_delay(settings: Settings) -> float:
    """Return the seconds by which lost probes or a suspension may delay the search for a new cluster."""
    return max(3 * settings.probe_timeout, settings.lease)


class Embargo:
    """One member's knowledge of its cluster's embargo, which probes and their answers spread.

    ``until`` is its end, and ``due`` the next time to :meth:`wake`. The cluster is ``recent`` until its first
    embargo has ended, and it has no ``awaited_seeds``: the number of seeds that it needs before it works.
    """

    def __init__(self, settings: Settings, outbox: Outbox) -> None:
        self._duration = embargo_time(settings)
        self._outbox = outbox
        self._serial = 0
        self._rival: ClusterId | None = None
        self._contact: Endpoint | None = None
        self.until: float = -inf
        self.due: float = inf
        self.recent: bool = False
        self.awaited_seeds: int = 0

    @property
    def is_outranked(self) -> bool:
        """Whether a higher-ranking rival, which may be working, is the cause of the embargo."""
        return self._rival is not None

    def reset(self, now: float, *, recent: bool = False, notice: EmbargoNotice | None = None) -> None:
        """Replace the embargo with the next cluster's ``notice``. A ``recent`` cluster always has one."""
        self._end()
        self._serial, self.until, self.recent = 0, -inf, recent
        self.awaited_seeds = notice.awaited_seeds if recent and notice is not None else 0
        if notice is not None or recent:
            self.adopt(notice or EmbargoNotice(FOUNDING, self._duration), now)

    @property
    def is_first(self) -> bool:
        """Whether the cluster is still in its first embargo, and no rival has prolonged it."""
        return self.recent and self._serial == FOUNDING and self.due < inf

    def end_gathering(self) -> None:
        """Stop withholding a new cluster's leases until more seeds have joined."""
        self.awaited_seeds, self.recent = 0, self.recent and self.due < inf

    def lift(self) -> None:
        """End the embargo early, because no other cluster can be working."""
        self.until = -inf
        self._end()

    def restart(self, now: float, rival: ClusterId | None = None, contact: Endpoint | None = None) -> None:
        """Restart the embargo for its full duration, naming the ``rival`` that causes it, if any."""
        self.adopt(EmbargoNotice(max(self._serial, FOUNDING) + 1, self._duration, rival, contact), now)

    def adopt(self, notice: EmbargoNotice, now: float) -> bool:
        """Adopt another member's notice; return whether it prolongs the embargo."""
        if not self._serial < notice.serial <= self._serial + SERIALS_AHEAD:
            return False
        self._serial = notice.serial
        if not notice.seconds and not self.recent:
            return False
        self.due = self.until = max(self.until, now + min(notice.seconds, self._duration))
        if notice.rival is not None:
            if notice.rival != self._rival:
                self._outbox.stats["outranked"] += 1
                self._outbox.notify(Outranked(notice.rival, notice.contact, self.recent))
            self._rival, self._contact = notice.rival, notice.contact
        return True

    def notice(self, now: float) -> EmbargoNotice | None:
        """Return the state of the embargo to send with probes, or None if there is nothing to tell.

        A notice is also sent after a restarted embargo has ended, to keep the members' serials up to date.
        """
        if (seconds := max(0.0, self.until - now)) or self.awaited_seeds:
            return EmbargoNotice(self._serial, seconds, self._rival, self._contact, self.awaited_seeds)
        return EmbargoNotice(self._serial, 0.0) if self._serial > FOUNDING else None

    def wake(self, now: float) -> None:
        if now >= self.due:
            self._end()

    def _end(self) -> None:
        if self._rival is not None:
            self._outbox.notify(Outranked(None))
        self._rival = self._contact = None
        self.due, self.recent = inf, bool(self.awaited_seeds)
