"""The options of a node, as one frozen value."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from rapid.detection.alert import Alert
from rapid.detection.failure_detector import FailureDetectorFactory
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import PROTOCOL_LEVEL, ClusterId, checked_cluster_name
from rapid.settings import Settings, require_consistent


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeOptions:
    """The options that the protocol reads. :class:`rapid.Cluster` describes those without a docstring.

    Raises :class:`SettingsError` when they contradict each other.
    """

    settings: Settings = field(default_factory=Settings.lan)
    metadata: Mapping[str, str] = field(default_factory=dict)
    votes: bool = True
    failure_detector: FailureDetectorFactory | None = None
    rejoin: bool = True
    merge: bool | None = None
    bootstrap_expect: int = 1
    implies_expect: bool = False
    """Whether ``bootstrap_expect`` follows from the seeds, because the application has given none."""
    cluster_id: ClusterId | None = None
    cluster_name: str = ""
    checks: bool = False
    """Whether the application checks the health of subjects and joiners. Each probe then comes with a
    :class:`HealthCheckRequest`, which :meth:`Node.on_health_checked` answers within the probe's timeout."""
    durable: bool = False
    """Whether to output a :class:`Save` before the messages that depend on it, for :meth:`Node.restore`."""
    witness_wait: float | None = None
    """Seconds for which a witness must omit an address, if :meth:`Node.on_listed` brings its answers."""
    witness_is_current: bool = False
    """Whether the witness has no cache, so that a listed replica that is silent probably runs."""
    level: int = PROTOCOL_LEVEL
    """The protocol level that the process claims."""
    tick_origin: float | None = None
    """An instant that all members know, such as the wall clock's zero, on this node's clock. Probes are
    aligned to it, which saves wake-ups. A wrong value costs only that saving."""
    alerted: Callable[[Configuration, Alert], None] | None = None
    """Called with each new valid alert and its configuration. It must neither block nor raise."""

    def __post_init__(self) -> None:
        checked_cluster_name(self.cluster_name)
        require_consistent(
            merge=bool(self.merge), bootstrap_expect=self.bootstrap_expect, cluster_id=self.cluster_id
        )

    @property
    def first_join_timeout(self) -> float:
        """The timeout of this process's first join, in seconds: ``join_timeout`` plus ``busy_timeout``.

        A witness that may answer from a cache adds its ``wait``, which exceeds the cache's age. A busy
        observer delays the join for up to its ``busy_timeout``, which is assumed to equal this process's own.
        """
        timeout = self.settings.join_timeout + (0.0 if self.witness_is_current else self.witness_wait or 0.0)
        return timeout + self.settings.busy_timeout
