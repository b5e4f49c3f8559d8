"""Decides which messages arrive at their receivers, and when."""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from random import Random

from rapid.simulation.engine.process import Host, Process
from rapid.simulation.engine.scheduler import Scheduler
from rapid.simulation.links import HEALTHY, Distribution, Link, require_distribution

RETRANSMISSION_TIMEOUT = 0.204
"""Linux's shortest retransmission timeout, in seconds. It doubles until an acknowledgement arrives."""
STALL_LIMIT = 10.0
"""Seconds without progress after which the transport's keepalive replaces a connection."""

type Delivery = Callable[[], object]


@dataclass(eq=False, slots=True)
class _Stall:
    """A TCP connection whose oldest packet is not acknowledged."""

    packet: list[Delivery]
    """The messages in that packet; none once it has arrived."""
    since: float
    waiting: list[Delivery] = field(default_factory=list)
    timeout: float = RETRANSMISSION_TIMEOUT


class Network:
    """The conditions of all directed links. The most specific condition applies to a message.

    The order is: the link from this sender to this receiver, all links from the sender, all links to the
    receiver, all links. A partition takes precedence over all of them.
    """

    def __init__(
        self, rng: Random, latency: Distribution, counts: Counter[str], scheduler: Scheduler
    ) -> None:
        self._scheduler = scheduler
        self._stalls: dict[tuple[Process, Host], _Stall] = {}
        self._rng = rng
        require_distribution("latency", latency)
        self._latency = latency
        self._counts = counts
        self._everywhere: Link | None = None
        self.plain: bool = True
        """Whether no link has a condition, which allows a fast path."""

    def set(self, sources: Sequence[Host] | None, targets: Sequence[Host] | None, link: Link) -> None:
        """Set the condition of the links from all sources to all targets; None stands for all hosts."""
        self.plain = False
        if sources is None and targets is None:
            self._everywhere = link
        elif targets is None:
            for source in sources or ():
                source.egress = link
        elif sources is None:
            for target in targets:
                target.ingress = link
        else:
            for source in sources:
                for target in targets:
                    if source is not target:
                        source.links[target] = link

    def divide(self, hosts: Sequence[Host], groups: Sequence[Sequence[Host]]) -> None:
        """Partition the hosts. Hosts in no group reach all others."""
        self.plain = False
        for host in hosts:
            host.groups = 0
        for number, group in enumerate(groups):
            for host in group:
                host.groups |= 1 << number

    def heal(self, hosts: Sequence[Host]) -> None:
        """Remove all conditions and the partition."""
        for host in hosts:
            host.groups = 0
            host.links.clear()
            host.ingress = host.egress = None
        self._everywhere = None
        self.plain = True

    def between(self, source: Host, target: Host, now: float) -> Link | None:
        """Return the current condition of a link, or None when a partition separates its ends."""
        if source.groups and target.groups and not source.groups & target.groups:
            return None
        if not source.links and source.egress is target.ingress is self._everywhere is None:
            return HEALTHY
        link = source.links.get(target) or source.egress or target.ingress or self._everywhere
        return link if link is not None and link.holds(now) else HEALTHY

    def delay(self) -> float:
        """Draw the latency of a message on a healthy link, in seconds."""
        return self._latency.sample(self._rng)

    def reset_arrival(self, source: Host, target: Host, now: float) -> float | None:
        """Return when the target notices a reset or refusal from the source, or None if it never does."""
        link = self.between(source, target, now)
        if link is None or link.loss >= 1:
            return None
        return now + (link.latency or self._latency).sample(self._rng)

    def connects(self, source: Host, target: Host, now: float) -> bool:
        """Return whether the source can open a connection to the target; see :attr:`Link.connects`.

        Across a partition the connection opens, and its messages are lost.
        """
        link = self.between(source, target, now)
        return link is None or link.connects

    def arrivals(self, sender: Process, target: Host, now: float) -> list[float]:
        """Return the times at which a message that is sent now arrives: none, one or two."""
        if self.plain:
            at = now + self._latency.sample(self._rng)
            return [self._in_order(sender, target, at)]
        link = self.between(sender.host, target, now)
        if link is None:
            self._counts["messages_cut_off"] += 1
            return []
        rng = self._rng
        if link.loss and rng.random() < link.loss:
            self._counts["messages_lost"] += 1
            return []
        at = now + (link.latency or self._latency).sample(rng)
        if link.reordering and rng.random() < link.reordering:
            self._counts["messages_reordered"] += 1
            found = [at + link.late.sample(rng)]
        else:
            at = self._in_order(sender, target, at)
            found = [at]
        if link.duplication and rng.random() < link.duplication:
            self._counts["messages_duplicated"] += 1
            found.append(at + link.late.sample(rng))
        return found

    def is_stream(self, sender: Process, target: Host) -> bool:
        """Return whether a message must use the TCP model, :meth:`stream`.

        That is so on a TCP link, and while an earlier message is still stalled.
        """
        if self._stalls and (sender, target) in self._stalls:
            return True
        link = None if self.plain else self.between(sender.host, target, self._scheduler.now)
        return link is not None and link.tcp

    def stream(self, sender: Process, target: Host, deliver: Delivery) -> None:
        """Send a message as TCP does, and call ``deliver`` when it arrives; see :attr:`Link.tcp`."""
        if (stall := self._stalls.get((sender, target))) is not None:
            stall.waiting.append(deliver)
        else:
            self._transmit(sender, target, _Stall([deliver], self._scheduler.now))

    def _transmit(self, sender: Process, target: Host, stall: _Stall) -> None:
        """Send the oldest packet of a connection, and the waiting messages once it is acknowledged."""
        now = self._scheduler.now
        self._stalls.pop((sender, target), None)
        if not sender.alive:
            return
        if (link := self._carrier(sender.host, target)) is not None:
            at = self._in_order(sender, target, now + (link.latency or self._latency).sample(self._rng))
            for deliver in stall.packet:
                self._scheduler.at(at, deliver)
            stall.packet = []
            # an answer repeats the acknowledgement; benchmarks/tcp_loss.py compares this with the kernel
            if self._carrier(target, sender.host) or self._carrier(target, sender.host):
                if stall.waiting:
                    self._transmit(sender, target, _Stall(stall.waiting, now))
                return
        if now >= stall.since + STALL_LIMIT:
            self._counts["messages_lost"] += len(stall.packet) + len(stall.waiting)
            return
        self._counts["packets_retransmitted"] += 1
        self._stalls[sender, target] = stall
        self._scheduler.after(stall.timeout, self._transmit, sender, target, stall)
        stall.timeout *= 2

    def _carrier(self, source: Host, target: Host) -> Link | None:
        """Return the link that carries a packet now, or None if the packet is lost."""
        link = self.between(source, target, self._scheduler.now)
        return None if link is None or (link.loss and self._rng.random() < link.loss) else link

    def _in_order(self, sender: Process, target: Host, at: float) -> float:
        """Return the arrival time of a message, delayed so that it does not overtake the previous one."""
        at = sender.arrivals[target] = max(at, sender.arrivals.get(target, 0.0))
        return at
