"""Asks the voters who was down during an outage, for the history of a client or a non-voter.

Such a process receives few alerts or none, and may not notice a short outage at all. Polling would cost
messages in an idle cluster. So each voter keeps its own record, and is asked for it after a change that may
have ended an outage, or when somebody reads the history.
"""

import asyncio
from concurrent.futures import Future
from contextlib import suppress
from math import inf

from rapid._base.concurrency.futures import submit
from rapid._base.concurrency.tasks import create_held_task
from rapid._member.process.environment import environment
from rapid._member.runtime.clients.run import ClientRun
from rapid._tools.agent.assessment import SAMPLE
from rapid._tools.agent.inquiry import ask_members
from rapid._tools.agent.view_history import ViewHistory
from rapid.overlay.member import Endpoint
from rapid.views.view import Change, QuorumRestored, Reconnected, View, ViewChange, ViewGap
lazy from rapid._member.transport.transport import Transport
lazy from rapid.cluster import Cluster

DELAY = 1.0
"""The fewest seconds before the voters are asked. An outage often ends with several views."""
RATE = 5.0
"""The members that ask in each second on average, if all keep a history. A voter answers twice as many."""
REFRESH = 30.0
"""The fewest seconds between two queries for readers of the history."""
TIMEOUT = 5.0
"""Seconds to wait for the voters, which are busy after an outage."""


class OutageQuery:
    """Adds the voters' accounts of outages to a history. Use it on the event loop that writes the history."""

    def __init__(self, history: ViewHistory, ended: Future[None]) -> None:
        self._history = history
        self._voters: list[Endpoint] = []
        """The voters to ask next."""
        self._task: asyncio.Task[None] | None = None
        self._refresh_at = -inf
        ended.add_done_callback(lambda _: self._cancel())

    def follow(self, cluster: Cluster, change: Change, before: View) -> None:
        """Ask the voters of the view ``before`` soon, if this change may have ended an outage."""
        if _may_end_outage(change, before):
            self._ask_soon(cluster, before)

    def refresh(self, cluster: Cluster, view: View) -> None:
        """Ask the voters for a reader: a short outage may have caused no change here."""
        if (now := environment().clock()) >= self._refresh_at and not cluster._feed.closed:
            self._refresh_at = now + REFRESH
            self._ask_soon(cluster, view)

    def _ask_soon(self, cluster: Cluster, view: View) -> None:
        run = cluster._services.require_bound()
        server = run.server if isinstance(run, ClientRun) else None
        self._voters = self._voters or _choose_voters(view, server)
        if self._task is None or self._task.done():
            self._task = create_held_task(self._ask(run.transport, view.size))

    def _cancel(self) -> None:
        """Stop asking, because the member has ended. Thread-safe."""
        if (task := self._task) is not None:
            with suppress(RuntimeError):  # the loop is closed
                task.get_loop().call_soon_threadsafe(task.cancel)

    async def _ask(self, transport: Transport, size: int) -> None:
        while self._voters:
            await asyncio.sleep(DELAY + environment().random.uniform(0, size / RATE))
            voters, self._voters = self._voters, []
            asking = submit(ask_members(transport, voters, TIMEOUT), transport.loop)
            reports = await asyncio.wrap_future(asking)
            for voter, report in reports.items():
                for outage in report.get("outages", ()) if report["votes"] else ():
                    self._history.add_outage(outage, voter)


def _may_end_outage(change: Change, before: View) -> bool:
    """Return False for ordinary changes, such as joins, updates and the views of schedules."""
    match change:
        case ViewGap() | QuorumRestored() | Reconnected():
            return True
        case ViewChange(view, joined, removed, updated):
            # the restart of a voter with a state file leads to a view that changes nothing
            is_empty = not (joined or removed or updated) and view.agreed_values == before.agreed_values
            return is_empty or any(removal.votes and not removal.left for removal in removed)
        case _:
            return False


def _choose_voters(view: View, server: Endpoint | None) -> list[Endpoint]:
    """Return enough voters to include a survivor. A firewall may allow a client to reach only its server."""
    voters = [voter.endpoint for voter in view.voters]
    chosen = environment().random.sample(voters, min(SAMPLE, len(voters)))
    return [server, *chosen] if server is not None and server in voters and server not in chosen else chosen
