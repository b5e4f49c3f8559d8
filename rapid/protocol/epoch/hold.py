"""Keeps a stream of joins and leaves from hiding a failure.

Each join or leave gives members other observers, and a new observer needs several seconds to report a silent
subject. In a steady stream, H observers would never report it in the same view. So voters keep probing their
former subjects (``Monitor.configure``), and the first report holds the rings still while the others catch up.

A voter probes a former subject for 20 intervals, and reports a faulty one as unreachable. Soon after a join
or leave, any report holds further joins and leaves for up to two intervals. While any of them wait, the first
voter asks the other observers. An observer that has never had an answer from the subject reports it after one
more missed probe, unless that observer is busy.
"""

from itertools import islice
from math import inf

from rapid.detection.alert import Alert, Status
from rapid.detection.cut_detector import CutDetector
from rapid.detection.edge import INITIAL_MISSES_ALLOWED
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut
from rapid.overlay.member import Endpoint
from rapid.protocol.context import Context
from rapid.protocol.epoch.tree import find_root
from rapid.protocol.gossip import Gossip

HOLD = 2
"""The probe intervals for which a report holds back joins and leaves."""
ASKED = 3
"""The most subjects whose observers are asked, since each request may need a connection."""


class Hold:
    """Delays a voter's joins and leaves after a failure report, if the members have changed recently.

    While any wait, the first voter asks the subject's other observers to probe it. A subject has a hold per
    ``quorum_timeout``, because a broken link may keep it reported. ``due`` is the next time to :meth:`wake`.
    """

    def __init__(
        self,
        context: Context,
        configuration: Configuration,
        detector: CutDetector,
        gossip: Gossip,
        now: float,
    ) -> None:
        self._context, self._settings = context, context.settings
        self._configuration = configuration
        self._detector = detector
        self._gossip = gossip
        self._changed_at = now
        self._began: dict[Endpoint, float] = {}
        self._alerts: dict[Endpoint, Alert] = {}
        """A report of this epoch about each subject whose hold lasts."""
        self.due = inf

    def follow(self, previous: Hold, cut: Cut) -> None:
        """Take over from the previous epoch, which ended with this cut."""
        self._began = {one: at for one, at in previous._began.items() if one in self._configuration}
        if not (cut.joined or cut.removed):
            self._changed_at = previous._changed_at

    def has_new_observers(self, now: float) -> bool:
        """Return whether the members have changed so recently that some observers cannot report yet."""
        probes = 1 + INITIAL_MISSES_ALLOWED + self._settings.detector_failures
        return now < self._changed_at + probes * self._settings.probe_interval

    def on_alert(self, alert: Alert, now: float) -> None:
        """Begin or continue the hold for the subject of a failure report."""
        subject = alert.subject.endpoint
        if alert.status in (Status.DOWN, Status.UNREACHABLE) and self._configuration.votes(self._context.me):
            if (
                self.has_new_observers(now)
                and now >= self._began.get(subject, -inf) + self._settings.quorum_timeout
            ):
                self._began[subject] = now
            if now < self._find_end(subject):
                self._alerts[subject] = alert
                self._detector.hold(True)
                self.due = min(self.due, now + self._settings.batch_idle_window)

    def wake(self, now: float) -> bool:
        """Ask for the missing reports, and end the holds that are over. Return whether it was due."""
        if now < self.due:
            return False
        view, detector, me = self._configuration, self._detector, self._context.me
        reported = set(detector.reported)
        self._alerts = {
            one: alert for one, alert in self._alerts.items() if one in reported and now < self._find_end(one)
        }
        detector.hold(bool(self._alerts))
        self.due = now + self._settings.probe_timeout / 2 if self._alerts else inf
        is_busy = self._context.delays.skipped_probes(now) > 0
        if find_root(view, reported) == me and not is_busy and detector.has_joins_or_leaves:
            for subject, alert in islice(self._alerts.items(), ASKED):
                heard = {me, *reported, *detector.list_reporters([subject])}
                observers = [one for one in dict.fromkeys(view.observers(subject)) if one not in heard]
                self._gossip.send_collected([alert], observers)
        return True

    def _find_end(self, subject: Endpoint) -> float:
        return self._began.get(subject, -inf) + HOLD * self._settings.probe_interval
