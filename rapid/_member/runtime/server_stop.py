"""Prepares a member for a kill, while its program handles a SIGTERM but has not ended the member yet.

A web server waits for its last request, and an open stream outlasts any supervisor's patience. So the member
gives up whatever a kill would cost the others: the work that has state, and a vote that they do not need. It
cuts no other work, because the signal may mean "finish this job". It stays in the cluster, since the last
requests may still forward, call and lock through it, but marks itself as stopping for rings and pools.
"""

from collections.abc import Callable
from concurrent.futures import Future
from functools import partial

from rapid._base.log import log
from rapid._member.process.servers import has_stopped_accepting
from rapid._member.runtime.services.stop import Stop
lazy from rapid._member.runtime.feed import Feed
lazy from rapid._member.runtime.services import Services
lazy from rapid.overlay.member import Member, NodeId
lazy from rapid.views.view import View

SERVERS_SHARE = 0.25
"""The fraction of ``stop_timeout`` for which the work stays. If all replicas stop together, the requests that
they have just accepted still find an owner."""
POLL = 0.5
"""Seconds between the checks of whether a gunicorn worker still listens."""


class ServerStop:
    """Steps down when asked. Only :meth:`ask` and :meth:`watch_worker` may be called on other threads."""

    def __init__(
        self,
        services: Services,
        feed: Feed,
        announce: Callable[[], Future[View]],
        set_vote: Callable[[bool], object] | None,
    ) -> None:
        self._services = services
        self._feed = feed
        self._announce = announce
        self._set_vote = set_vote
        self._is_asked = False
        self._had_vote = False
        self._requested: tuple[bool, set[NodeId]] | None = None
        """The vote that was last requested, and the members at that time."""

    def ask(self) -> None:
        """Begin the stop's budget, and step down unless the member ends soon. Idempotent."""
        if not self._is_asked:
            self._is_asked = True
            stop = self._services.shared(Stop)
            stop.asked_at = stop.clock()
            self._services.call_later(SERVERS_SHARE * stop.timeout, self._step_down)

    def watch_worker(self, worker: object) -> None:
        """Step down when a gunicorn worker accepts no more. After ``--max-requests``, it gets no signal."""
        if has_stopped_accepting(worker):
            self.ask()
        elif not self._feed.closed:
            self._services.call_later(POLL, partial(self.watch_worker, worker))

    def _step_down(self) -> None:
        if self._feed.departs or self._feed.closed:
            return
        if self._feed.view is None:  # it is still joining
            self._services.call_later(POLL, self._step_down)
            return
        log.info("the member hands off its work and its vote before its server has stopped")
        for context in self._services.lease.contexts:
            context.step_down()
        self._services.lease.set_stopping()
        self._announce().add_done_callback(self._on_marked)

    def _on_marked(self, marked: Future[View]) -> None:
        if marked.exception() is not None:
            return  # the member is leaving
        view = marked.result()
        me = view.member(self._services.endpoint)
        if me is not None and not me.stopping:
            log.warning("rings cannot skip this stopping member", reason="its metadata are full")
        self._had_vote = me is not None and me.votes
        self.follow(view)

    def follow(self, view: View) -> None:
        """Keep the vote only while it breaks a tie. Ask once, since the last voter is overruled."""
        if self._had_vote and self._set_vote and (me := view.member(self._services.endpoint)) is not None:
            request = _breaks_tie(view, me), {member.node_id for member in view.members}
            if request != self._requested:
                self._requested = request
                self._set_vote(request[0])


def _breaks_tie(view: View, me: Member) -> bool:
    """Return whether this member's vote lets the staying voters survive one more crash.

    That holds for an even number of them, which also survives this member's kill. It might not survive the
    kill of two, so only the first stopping voter counts.
    """
    staying = sum(not voter.stopping for voter in view.voters)
    first = next((voter for voter in view.voters if voter.stopping), me)
    return me.stopping and first is me and staying > 0 and staying % 2 == 0
