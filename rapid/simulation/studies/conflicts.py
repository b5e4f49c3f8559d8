"""Measures how often members propose different cuts (paper section 7, figure 11).

Only the cut detector runs, without a network. Some members fail. Every other member receives all alerts about
them, one for each observer and subject, in its own random order, and proposes the first cut that its detector
returns. The proposal conflicts unless it has all failed members.

For two failed members the rate has a closed form, which the tests compare with: ``2 * sum(C(H-1+j, j) *
C(2K-H-j, K-j) for j < L) / C(2K, K)``.

With many failed members, the rate exceeds the paper's because of implicit alerts: they all count at once when
an observer reaches L, and can take its subject to H early. They are still needed, since failed members report
nobody; without them, one member in twenty never proposes at H = 9 and F = 16.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import product
from random import Random
from typing import NamedTuple

from rapid.detection.alert import Alert, Status
from rapid.detection.cut_detector import CutDetector
from rapid.detection.subject_reports import ring_bits
from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import Endpoint
from rapid.simulation.arguments import require_at_least
from rapid.simulation.errors import ScenarioError
from rapid.simulation.studies.sample import sampled


@dataclass(frozen=True, slots=True)
class Conflicts:
    """The results for one pair of watermarks and one number of failed members, over all repetitions."""

    h: int
    l: int  # noqa: E741 - the paper's name
    failed: int
    members: int
    conflicting: int
    """The number of members that proposed only some of the failed members."""
    silent: int
    """The number of members that proposed nothing although they received all alerts."""

    @property
    def rate(self) -> float:
        """The fraction of members whose proposal conflicts, 0 to 1."""
        return self.conflicting / self.members


class Part(NamedTuple):
    """One repetition with one number of failed members. Parts can run in separate processes."""

    failed: int
    repetition: int


class Heard(NamedTuple):
    """An alert as one member receives it, with the number of rings on which its subject is reported."""

    alert: Alert
    reported: int
    """The number of rings on which its subject was reported so far, including this alert."""
    inferable: int
    """The number of rings whose observer of the subject failed too. The detector may infer their reports."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConflictStudy:
    """The parameters of the study. It tries every pair of H and L with every number of failed members.

    Raises :class:`ScenarioError`, which names the field, when a value is out of range. The same seed always
    gives the same results.
    """

    nodes: int = 1000
    k: int = 10
    h: tuple[int, ...] = (6, 7, 8, 9)
    l: tuple[int, ...] = (1, 2, 3, 4)  # noqa: E741 - the paper's name
    failed: tuple[int, ...] = (2, 4, 8, 16)
    repetitions: int = 20
    seed: int = 1
    published: bool = False
    """Whether to use the method that matches the paper's figure.

    Failed members report like healthy ones, each ring is a separate report, and the detector infers nothing.
    """

    def __post_init__(self) -> None:
        require_at_least("nodes", self.nodes, 2, "members")
        if not 1 <= self.k <= 32:
            raise ScenarioError("k", f"must be between 1 and 32, got {self.k} rings")
        for h in self.h:
            if not 1 <= h <= self.k:
                raise ScenarioError("h", f"the high watermark must be between 1 and k={self.k}, got {h}")
        for low in self.l:
            if not 1 <= low <= min(self.h):
                raise ScenarioError(
                    "l", f"the low watermark must be between 1 and h={min(self.h)}, got {low}"
                )
        for failed in self.failed:
            if not 1 <= failed < self.nodes:
                raise ScenarioError("failed", f"{failed} of {self.nodes} members")
        require_at_least("repetitions", self.repetitions, 1)

    @property
    def settings(self) -> list[tuple[int, int]]:
        """All pairs (H, L)."""
        return list(product(self.h, self.l))

    def parts(self) -> list[Part]:
        """Return the study's independent runs, the most expensive first, to balance parallel processes."""
        return [
            Part(failed, number)
            for failed in sorted(self.failed, reverse=True)
            for number in range(self.repetitions)
        ]

    def measure(self, part: Part) -> list[Conflicts]:
        """Draw a cluster and its failed members, and compute the proposal of every other member.

        A member receives the alerts in the same order for every (H, L), so that the order does not affect the
        comparison.
        """
        rng = Random(f"{self.seed}/{part.failed}/{part.repetition}")
        scene = Scene(sampled(self.nodes, self.k, rng), part.failed, rng, self.published)
        conflicting: Counter[tuple[int, int]] = Counter()
        silent: Counter[tuple[int, int]] = Counter()
        alerts = list(scene.alerts)
        members = self.nodes - part.failed
        for _ in range(members):
            rng.shuffle(alerts)
            heard = scene.heard(alerts)
            for setting in self.settings:
                cut = scene.proposal(heard, *setting)
                if cut is None:
                    silent[setting] += 1
                elif cut != scene.whole:
                    conflicting[setting] += 1
        return [
            Conflicts(h, low, part.failed, members, conflicting[h, low], silent[h, low])
            for h, low in self.settings
        ]

    def combined(self, measured: Iterable[list[Conflicts]]) -> list[Conflicts]:
        """Combine the parts into one row for each H, L and number of failed members, in the order given."""
        totals: dict[tuple[int, int, int], list[int]] = {
            (h, low, failed): [0, 0, 0] for h, low in self.settings for failed in self.failed
        }
        for row in (row for rows in measured for row in rows):
            total = totals[row.h, row.l, row.failed]
            total[0] += row.members
            total[1] += row.conflicting
            total[2] += row.silent
        return [Conflicts(*key, *total) for key, total in totals.items()]


class Scene:
    """A configuration, its failed members, and the alerts about them."""

    def __init__(
        self, configuration: Configuration, failed: int, rng: Random, published: bool = False
    ) -> None:
        subjects = rng.sample(configuration.members, failed)
        self.whole = Cut.of(Removal(subject.endpoint, subject.node_id) for subject in subjects)
        """The only proposal that does not conflict."""
        down = {subject.endpoint for subject in subjects}
        self._observers = {
            subject.endpoint: configuration.observers(subject.endpoint) for subject in subjects
        }
        self.alerts = [
            Alert(watcher, subject, Status.DOWN, rings)
            for subject in subjects
            for watcher, rings in reports(self._observers[subject.endpoint], published)
            if published or watcher not in down
        ]
        detector = CutDetector(configuration, 1, 1)
        problems = [problem for alert in self.alerts if (problem := detector.problem(alert))]
        assert not problems, problems
        # in an empty configuration nobody is an observer, so the detector infers nothing
        self._known = sampled(0, configuration.k, rng) if published else configuration
        self._inferable = {
            subject: 0 if published else sum(watcher in down for watcher in watchers)
            for subject, watchers in self._observers.items()
        }

    def heard(self, alerts: list[Alert]) -> list[Heard]:
        """Pair each alert with the number of rings on which its subject has been reported so far.

        Each also gets the number of rings whose reports can be inferred, because their observers have failed.
        """
        counts: dict[Endpoint, int] = dict.fromkeys(self._observers, 0)
        found = []
        for alert in alerts:
            subject = alert.subject.endpoint
            counts[subject] += alert.rings.bit_count()
            found.append(Heard(alert, counts[subject], self._inferable[subject]))
        return found

    def proposal(self, heard: list[Heard], h: int, l: int) -> Cut | None:  # noqa: E741 - the paper's name
        """Return the first proposal of a member with these watermarks, or None when it makes none.

        The detector is only asked after alerts that can bring their subject to H, counting the reports that
        may be inferred. After any other alert the subject is unstable or noise, and the detector would return
        None.
        """
        detector = CutDetector(self._known, h, l)
        add, propose = detector.add, detector.propose
        for alert, reported, inferable in heard:
            add(alert)
            if h <= reported + inferable:
                cut = propose()
                if cut is not None:
                    return cut
        return None


def reports(watchers: tuple[Endpoint, ...], ring_by_ring: bool) -> list[tuple[Endpoint, int]]:
    """Return the observers of a subject, each with a bitmap of the rings in its report."""
    if ring_by_ring:
        return [(watcher, 1 << ring) for ring, watcher in enumerate(watchers)]
    return [(watcher, ring_bits(watchers, watcher)) for watcher in dict.fromkeys(watchers)]
