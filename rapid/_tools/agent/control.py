"""Carries out the queries and commands of the admin endpoint on a member."""

import asyncio
from collections import Counter
from collections.abc import Coroutine, Mapping
from contextlib import suppress
from typing import Any

from rapid._base.concurrency.futures import submit
from rapid.errors import StateError, WaitTimeout
lazy from rapid._member.runtime.clients.run import ClientRun
lazy from rapid._member.runtime.member_run import MemberRun
lazy from rapid._member.runtime.report_types import is_in_view
lazy from rapid._member.runtime.services.survey import survey
lazy from rapid._member.ticks.status import ScheduleStatus
lazy from rapid._member.transport.status_request import NoStatus
lazy from rapid._tools.agent.assessment import Assessment, VoterQuery
lazy from rapid._tools.agent.inquiry import ask_member, parse_report
lazy from rapid.cluster import Cluster
lazy from rapid.overlay.member import Endpoint, NodeId
lazy from rapid.views.lock_status import LockStatus
lazy from rapid.views.status import MemberState, MemberStatus
lazy from rapid.views.view import View
lazy from rapid.views.work_status import WorkStatus

UPDATE_TIMEOUT = 30.0
"""Seconds to wait for the agreement on an update."""
ASKING_TIMEOUT = 1.0
"""Seconds to wait for the status of another member."""
SURVEY_TIMEOUT = 2.0
"""Seconds to wait for the work of other members."""
VOTERS_ASKED = 3
"""The maximum number of voters that are asked why a member was removed."""
ASKING_PAUSE = 0.25
"""The minimum seconds between two status queries to other members, which limit the rate of such requests."""
REUSED = 0.5
"""Seconds for which a voter's report is reused, so that more open pages add no requests."""


class MemberControl:
    """Carries out the admin endpoint's queries and commands on one member. Use it on one event loop.

    ``counts`` are further counters, which are reported with those of the member.
    """

    def __init__(self, cluster: Cluster, counts: Counter[str] | None = None) -> None:
        self._cluster = cluster
        self._counts: Counter[str] = Counter() if counts is None else counts
        self._asking = asyncio.Lock()
        self._next_question = 0.0
        self._assessing = asyncio.Lock()
        self._voters: VoterQuery | None = None
        self._assessment: tuple[float, Assessment] | None = None
        """The last result of asking the voters, with its expiry time."""

    @property
    def endpoint(self) -> Endpoint:
        return self._cluster.endpoint

    @property
    def node_id(self) -> NodeId:
        return self._cluster.node_id

    @property
    def status(self) -> MemberStatus:
        return self._cluster.status

    @property
    def stats(self) -> Counter[str]:
        return Counter({**self._cluster.stats, **self._counts})

    async def leave(self) -> None:
        """See :meth:`rapid.Cluster.leave`. A client that disconnects does not interrupt the hand-off."""
        self._cluster._services.require_run()
        await asyncio.shield(self._cluster.leave())

    async def update(self, metadata: Mapping[str, str | None], votes: bool | None) -> View:
        """Set these metadata keys, remove those whose value is None, and change whether the member votes.

        Raises the errors of :meth:`rapid.Cluster.update`, and :class:`WaitTimeout` when the others have not
        agreed within ``UPDATE_TIMEOUT``.
        """
        given = {key: value for key, value in metadata.items() if value is not None}
        try:
            async with asyncio.timeout(UPDATE_TIMEOUT):
                return await self._cluster.update(set=given, remove=metadata.keys() - given, votes=votes)
        except TimeoutError:
            raise WaitTimeout(
                self._explain_timeout("the request stays pending and may still succeed")
            ) from None

    async def survey_work(self, search: str) -> Mapping[Endpoint, tuple[WorkStatus, ...] | None]:
        """See :meth:`rapid.Cluster.survey_work`. With ``search``, samples have the items that contain it."""
        calls = self._cluster._services.require_run().calls
        return await survey(calls, self._cluster.view.offers, SURVEY_TIMEOUT, search)

    async def survey_locks(self) -> Mapping[Endpoint, tuple[LockStatus, ...] | None]:
        """See :meth:`rapid.Cluster.survey_locks`."""
        return await self._cluster.survey_locks()

    async def schedules(self) -> tuple[ScheduleStatus, ...]:
        """See :meth:`rapid.Cluster.schedules`."""
        return await self._cluster.schedules()

    async def change_schedule(self, name: str, *, delete: bool) -> None:
        """Clear the ticks that the cluster has recorded for a schedule, or ``delete`` its whole record."""
        try:
            async with asyncio.timeout(UPDATE_TIMEOUT):
                await (self._cluster.delete_schedule if delete else self._cluster.reset_schedule)(name)
        except TimeoutError:
            raise WaitTimeout(self._explain_timeout("try again")) from None

    async def release_seat(self, endpoint: Endpoint) -> None:
        """See :meth:`rapid.Cluster.release_seat`."""
        await self._cluster.release_seat(endpoint, timeout=UPDATE_TIMEOUT)

    async def force_new_cluster(self) -> View:
        """See :meth:`rapid.Cluster.force_new_cluster`."""
        return await self._cluster.force_new_cluster()

    async def ask_others(self, address: Endpoint) -> dict[str, Any]:
        """Ask other members why a joiner at this address was refused, or why a member there was removed.

        ``observers`` lists the members that must verify a joiner at the address. ``refusals`` has their
        refusals, of which only the joiner and its seed are notified. ``failures`` has the removals of the
        address, with the observers that reported it, which non-voters do not learn.
        """
        try:
            run = self._cluster._services.require_run()
        except StateError:
            return {"observers": [], "refusals": [], "failures": []}
        loop = asyncio.get_running_loop()
        async with self._asking:
            await asyncio.sleep(max(0.0, self._next_question - loop.time()))
            self._next_question = loop.time() + ASKING_PAUSE
        return await _run_on_library_loop(self._ask_others(run, address), run)

    async def assess(self) -> Assessment:
        """Return one reading of the member's state, and the report of a voter, which knows who has failed."""
        status = self.status
        try:
            run = self._cluster._services.require_bound()
        except StateError:
            return Assessment(status)
        if not status.state.is_live:
            return Assessment(status)
        if isinstance(run, ClientRun):
            known = Assessment(status)
        else:
            known = await _run_on_library_loop(self._read_state(run), run)
        following = (MemberState.HEALTHY, MemberState.QUORUM_LOST, MemberState.DISCONNECTED)
        if known.view is None or known.status.state not in following:
            return known
        if known.own is not None and is_in_view(known.own) and _votes(known.view, run.endpoint):
            known = known._replace(voter=known.own)
        return known if known.has_majority else await self._ask_voters(run, known)

    async def _read_state(self, run: MemberRun) -> Assessment:
        """Read the report and the status in one step of the library's loop, so that they agree."""
        encode = run.transport.status.describe
        own = None if encode is None else parse_report(encode(True))
        return Assessment(self.status, own)

    async def _ask_voters(self, run: MemberRun | ClientRun, known: Assessment) -> Assessment:
        clock = asyncio.get_running_loop().time
        async with self._assessing:
            if self._assessment is not None:
                expires, last = self._assessment
                if clock() < expires and last.view is known.view:
                    return known._replace(voter=known.voter or last.voter, waiting=last.waiting)
            self._voters = self._voters or VoterQuery(ASKING_TIMEOUT)
            server = run.server if isinstance(run, ClientRun) else None
            found = await _run_on_library_loop(self._voters.assess(run.transport, known, server), run)
            self._assessment = clock() + REUSED, found
            return found

    def _explain_timeout(self, advice: str) -> str:
        return self._cluster._feed.explain(
            f"the members have not agreed within {UPDATE_TIMEOUT:g} s; {advice}"
        )

    async def _ask_others(self, run: MemberRun | ClientRun, address: Endpoint) -> dict[str, Any]:
        configuration = run.configuration
        observers = sorted(set(configuration.subjects(address))) if configuration is not None else []
        voters = (
            [voter for voter in configuration.voters if voter != address][:VOTERS_ASKED]
            if configuration
            else []
        )
        refusals: dict[str, dict[str, Any]] = {}
        failures: dict[int, dict[str, Any]] = {}

        async def ask(member: Endpoint) -> None:
            with suppress(NoStatus):  # it is still named as an observer without a report
                report = await ask_member(run.transport, member, ASKING_TIMEOUT)
                for row in report["refused_joiners"]:
                    if row["endpoint"] == str(address):
                        by = row["observer"] or report["endpoint"]
                        refusals[by] = {"by": by, "age": row["age"], "reason": row["reason"]}
                for failure in report["failures"]:
                    known = failures.get(failure["version"], {"observers": []})["observers"]
                    if failure["endpoint"] == str(address) and len(failure["observers"]) > len(known):
                        failures[failure["version"]] = {
                            "version": failure["version"],
                            "reason": failure["reason"],
                            "observers": failure["observers"],
                        }

        await asyncio.gather(*map(ask, dict.fromkeys([run.endpoint, *observers, *voters])))
        return {
            "observers": list(map(str, observers)),
            "refusals": [refusals[by] for by in sorted(refusals)],
            "failures": [failures[version] for version in sorted(failures)],
        }


def _votes(view: View, endpoint: Endpoint) -> bool:
    member = view.member(endpoint)
    return member is not None and member.votes


async def _run_on_library_loop[T](coroutine: Coroutine[Any, Any, T], run: MemberRun | ClientRun) -> T:
    # that loop ends with its last member, and then runs nothing
    with suppress(TimeoutError, RuntimeError):
        async with asyncio.timeout(3 * ASKING_TIMEOUT):
            return await asyncio.wrap_future(submit(coroutine, run.transport.loop))
    raise StateError("the member does not answer: it is closed, or its thread is blocked")
