"""One joiner in virtual time, among seeds that do as they are told."""

from collections.abc import Callable
from random import Random

from rapid.overlay.member import ClusterId, Endpoint, Member
from rapid.protocol.join.contacts import NO_TRUSTED_CLUSTERS, TrustedClusters
from rapid.protocol.join.join_attempt import JoinAttempt
from rapid.protocol.join.outcome import FoundCluster, GaveUp, Outcome
from rapid.protocol.messages import JoinReply, JoinRequest, JoinStatus, Message
from rapid.protocol.outputs import Discover, Send
from rapid.protocol.roll_call import RollCall
from rapid.settings import Settings
from tests.protocol.builders import new_context
from tests.support.node_ids import id_of
from tests.support.stepping import SteppingScheduler

from .harness import at

LAN = Settings.lan()
HERE = ClusterId(b"h" * 16)
RTT = 0.001
Seed = Callable[[JoinRequest], JoinReply | None]


class JoinerHarness:
    """One joiner among seeds that do as they are told; who has no entry in ``seeds`` is silent."""

    def __init__(
        self,
        *seeds: Endpoint,
        me: int = 0,
        settings: Settings = LAN,
        founds: bool = False,
        expected: int = 1,
        trusted: TrustedClusters = NO_TRUSTED_CLUSTERS,
        former: RollCall | None = None,
        cluster_name: str = "",
        votes: bool = True,
    ) -> None:
        self.time = SteppingScheduler()
        member = Member(at(me), id_of("0"), votes=votes)
        self.seeds: dict[Endpoint, Seed] = {}
        self.refusing: set[Endpoint] = set()
        self.looked_up = seeds
        self.asked: list[tuple[float, Endpoint]] = []
        self.sent: list[tuple[float, Endpoint, Message]] = []
        self.founded: float | None = None
        self.failed: str | None = None
        context = new_context(at(me), settings, Random(1), {}, cluster_name)
        self._outbox = context.outbox
        self.joining = JoinAttempt(
            context,
            member,
            seeds,
            self.now,
            founds=founds,
            expected=expected,
            deadline=settings.join_timeout,
            trusted=trusted,
            former=former,
        )

    @property
    def member(self) -> Member:
        """Who joins."""
        return self.joining.member

    @property
    def now(self) -> float:
        return self.time.now

    def run(self, seconds: float) -> None:
        end = self.now + seconds
        self._drain()
        while (due := min(self.joining.due, self.time.due)) <= end:
            if self.time.due > due:
                self.time.at(due, self._wake)
            self.time.step()
            self._drain()
        self.time.run(end)

    def _wake(self) -> None:
        self.follow(self.joining.wake(self.now))

    def follow(self, outcome: Outcome | None) -> None:
        """Take note of what an input to the attempt has led to."""
        match outcome:
            case FoundCluster():
                self.founded = self.now
            case GaveUp(reason):
                self.failed = str(reason)

    def requests(self, kind: type[Message]) -> list[tuple[float, Endpoint]]:
        return [(when, to) for when, to, message in self.sent if isinstance(message, kind)]

    @property
    def join_requests(self) -> list[JoinRequest]:
        return [message for _, _, message in self.sent if isinstance(message, JoinRequest)]

    def _drain(self) -> None:
        for output in self._outbox.drain():
            if isinstance(output, Discover):
                self.joining.on_discovered(self.looked_up)
            elif isinstance(output, Send):
                self.sent.append((self.now, output.to, output.message))
                if isinstance(output.message, JoinRequest):
                    self.asked.append((self.now, output.to))
                    self._pass_on(output.to, output.message)

    def _pass_on(self, to: Endpoint, request: JoinRequest) -> None:
        if to in self.refusing:
            self.time.after(RTT, lambda: self.joining.unreachable(to, self.now))
        elif (answer := self.seeds.get(to)) is not None and (reply := answer(request)) is not None:
            self.time.after(RTT, lambda: self.follow(self.joining.on_replied(reply, self.now)))


def saying(
    status: JoinStatus, seed: Endpoint, version: int = 7, detail: str = ""
) -> Callable[[JoinRequest], JoinReply]:
    inside = status in (JoinStatus.SAFE_TO_JOIN, JoinStatus.ADDRESS_IN_USE, JoinStatus.INCOMPATIBLE)
    observers = (
        (at(20), at(21), at(20)) if status in (JoinStatus.SAFE_TO_JOIN, JoinStatus.ADDRESS_IN_USE) else ()
    )

    def answer(request: JoinRequest) -> JoinReply:
        return JoinReply(
            seed,
            status,
            HERE if inside else None,
            version,
            observers,
            detail,
            id_of("s"),
            request.attempt,
            (at(30), at(31), at(30)) if status is JoinStatus.ADDRESS_IN_USE else (),
        )

    return answer
