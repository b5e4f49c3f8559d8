"""The sources from which the pods of a Deployment get their list, besides a name service with little lag."""

import asyncio
from collections import Counter
from datetime import UTC, datetime
from math import inf

from lightkube.models import core_v1, meta_v1

import rapid
from rapid._member.seeding.kubernetes.pods import list_replicas
from rapid._member.seeding.seeds import CurrentProvider
from rapid._member.seeding.witness import Platform
from rapid.protocol.clearance.witness import Details

from .deployment import GRACE, Deployment

CACHE = 30.0


class Reader(Platform):
    def __init__(self, service, pod, look_up):
        self._service, self._pod, self._look_up = service, pod, look_up

    async def __call__(self):
        return await self._look_up()

    async def describe(self, me, seconds):
        return await self._look_up(), self._service.read_details(self._pod)

    async def find_siblings(self, me, seconds):
        await self._look_up()
        return self._service.find_siblings(self._pod)


class Api(Deployment):
    """Reports pods as the kubelet and the node controller do. The real provider's rules read them."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self._runs, self._deadlines, self._revisions = {}, {}, Counter()
        self._failures = self.random.choice((0, 0, 0.05))

    def create_witness(self, look_up, pod):
        return rapid.discovery.witness(CurrentProvider(Reader(self, pod, look_up)), wait=self.witness_wait)

    def read_details(self, pod):
        return Details(str(self._revisions[pod]))

    def find_siblings(self, pod):
        return []

    def set_listed(self, pod, is_listed):
        self._revisions[pod] += 1
        if pod.is_deleted:
            self._deadlines.setdefault(pod, datetime.fromtimestamp(self.network.now + GRACE, UTC))
        elif not pod.is_dropped:
            self._runs[pod] = is_listed

    async def answer(self, pod):
        await asyncio.sleep(self.random.uniform(0.002, 0.02))
        if self.random.random() < self._failures:
            raise OSError("the API server answers 500")
        now = datetime.fromtimestamp(self.network.now, UTC)
        return list(map(str, list_replicas(map(self._report, self._runs), "rapid", now)))

    async def _end(self, pod):
        await super()._end(pod)
        if not pod.is_dropped:  # nobody confirms a deletion on a lost host
            del self._runs[pod]

    def _report(self, pod):
        (host, port), runs = rapid.Endpoint.parse(pod.address), self._runs[pod]
        state = core_v1.ContainerState(
            running=core_v1.ContainerStateRunning() if runs else None,
            terminated=core_v1.ContainerStateTerminated(exitCode=1) if pod.exits and not runs else None,
        )
        container = core_v1.ContainerStatus(
            name="shop", image="", imageID="", ready=runs, restartCount=pod.exits, state=state
        )
        conditions = {"ContainersReady": runs, "Ready": runs and not pod.is_dropped}
        ports = [core_v1.ContainerPort(name="rapid", containerPort=port)]
        return core_v1.Pod(
            metadata=meta_v1.ObjectMeta(name=pod.address, deletionTimestamp=self._deadlines.get(pod)),
            spec=core_v1.PodSpec(containers=[core_v1.Container(name="shop", ports=ports)]),
            status=core_v1.PodStatus(
                podIP=host,
                conditions=[core_v1.PodCondition(type=one, status=str(it)) for one, it in conditions.items()],
                containerStatuses=[container],
            ),
        )


class SharedCache(Deployment):
    """One name server that keeps answers and denials for 30 s. All see the same, so the default wait does."""

    delay = CACHE

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.lag, self._cached = 0, {}

    def choose_cache(self, pod):
        return None

    async def answer(self, pod):
        cache = self.choose_cache(pod)
        if self._cached.get(cache, (-inf,))[0] < self.network.now:
            self._cached[cache] = self.network.now + CACHE, await super().answer(pod)
        return self._cached[cache][1]


class SeparateCaches(SharedCache):
    """A cache on each pod's node, or two name servers behind one address, with the wait of the manual."""

    witness_wait = 160.0
    delay = CACHE + 1.3 * witness_wait

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.is_local = self.random.random() < 0.5

    def choose_cache(self, pod):
        return pod if self.is_local else self.random.randrange(2)


PLATFORMS = {"dns": Deployment, "api": Api, "cache": SharedCache, "caches": SeparateCaches}
