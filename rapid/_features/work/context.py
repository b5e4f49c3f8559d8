"""The base class of :class:`rapid.shards` and :class:`rapid.singleton`: entry, owner look-up and calls."""

import asyncio
from math import inf
from types import TracebackType
from typing import Self

from rapid._base.concurrency.futures import submit
from rapid._features.work.assignment import Assignment, Table
from rapid._features.work.calls import call_owner, call_service, check_bytes
from rapid._features.work.origin import create_call_context
from rapid._features.work.steps import unguarded
from rapid._features.work.supervisor import Supervisor
from rapid._member.runtime.services import services_of
from rapid._member.runtime.services.lease_rules import Offer, OutlastingOffer
from rapid.errors import SettingsError, StateError
from rapid.views.hashing import RingKey
lazy from rapid._features.work.job import Job
lazy from rapid._features.work.placed_changes import Place
lazy from rapid._member.runtime.services import Services
lazy from rapid.cluster import Cluster
lazy from rapid.overlay.member import Member
lazy from rapid.views.view import View


def read_lease(cluster: Cluster) -> float:
    """Return a member's lease duration; raise SettingsError for a member that cannot run exclusive work."""
    if type(cluster).__module__.startswith("rapid.simulation"):
        raise SettingsError(
            "cluster",
            "the simulator runs only the protocol, not shards or singletons; test them with "
            "rapid.testing.VirtualNetwork",
        )
    return services_of(cluster).settings.lease


class WorkContext[Key: RingKey]:
    """An async context manager that runs a job on the items that the views assign to this member."""

    def __init__(self, cluster: Cluster, job: Job[Key], assignment: Assignment[Key] | Place[Key]) -> None:
        self._cluster = cluster
        self._services = services_of(cluster)
        self._job = job
        self._assignment = assignment
        self._service = call_service(job.kind, job.name)
        self._supervisor: Supervisor[Key] | None = None

    async def __aenter__(self) -> Self:
        if self._services.view is not None:
            await self._wait_for_abandoned()
        if self._supervisor is not None:
            raise StateError("this context can be entered only once; create a new one")
        services = self._services
        self._prepare(services.require_view())
        offer = self._create_offer(services)
        with services.environment.entered(), unguarded():
            supervisor = Supervisor(services, self._job, self._assignment, offer)
            supervisor.enter()
        self._supervisor = supervisor
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Hand off this member's items, and wait until their functions have ended."""
        assert self._supervisor is not None, "it was entered"
        await self._supervisor.exit(error)

    async def _wait_for_abandoned(self) -> None:
        """Wait for earlier contexts of this name whose exit was cancelled, and whose work still cleans up.

        The wait lasts at most one lease duration.
        """
        earlier = self._services.lease.find_contexts(self._job.kind, self._job.name)
        if ends := [one.ended for one in earlier if isinstance(one, Supervisor) and one.is_abandoned]:
            await asyncio.wait(map(asyncio.wrap_future, ends), timeout=self._services.settings.lease)

    def _prepare(self, view: View) -> None:
        """Let a subclass prepare for entry, before the offer is created. ``view`` is the newest view."""

    def _create_offer(self, services: Services) -> Offer | None:
        job, assignment = self._job, self._assignment
        if not job.works or services.is_client:
            return None
        if job.exclusive:
            services.lease.require_one_cluster()
        lease, view = float(services.settings.lease), services.require_view()
        offer = Offer(job.kind, job.name, lease, handoff=job.handoff, stateful=job.stateful)
        if isinstance(assignment, Assignment):
            weight, zone = assignment.predict_share(view, services.endpoint)
            offer = offer._replace(
                items=assignment.items_hash, rule=assignment.rule, weight=weight, zone=zone
            )
        if job.outlasts_moves:
            offer = OutlastingOffer.of(offer)
        for context, other in services.lease.find_contexts(job.kind, job.name).items():
            # not the other offer's weight, which may date from before a sickness or an update
            theirs = context.assignment if isinstance(context, Supervisor) else None
            is_ambiguous = (
                offer.items == other.items
                and isinstance(theirs, Assignment)
                and offer.weight != theirs.predict_share(view, services.endpoint).weight
            )
            if offer.stateful or other.stateful or offer.rule != other.rule or is_ambiguous:
                raise StateError(f"this member already runs {job}; give each context its own name")
        return offer

    def _table(self, view: View) -> Table[Key]:
        if isinstance(self._assignment, Assignment):
            return self._assignment.table(view)
        return self._require_entered().state.table

    def _find_owner(self, item: Key) -> Member | None:
        view = self._cluster.view
        endpoint = self._table(view).get(item)
        return None if endpoint is None else view.member(endpoint)

    async def _call(self, item: Key, payload: bytes, seconds: float | None) -> bytes:
        state = self._require_entered().state
        if not self._job.exclusive:
            raise StateError("only an exclusive singleton accepts calls; remove exclusive=False")
        payload, seconds = check_bytes("the payload", payload), inf if seconds is None else seconds
        if asyncio.get_running_loop() is state.loop:
            return await call_owner(state, self._service, self._find_owner, item, payload, seconds)
        if not state.loop.is_running():
            raise StateError("the context has ended, and its event loop is closed")
        call, variables = self._call(item, payload, seconds), create_call_context()
        return await asyncio.wrap_future(variables.run(submit, call, state.loop))

    def _require_entered(self) -> Supervisor[Key]:
        if self._supervisor is None:
            raise StateError("the context is not entered yet; use it in `async with`")
        return self._supervisor
