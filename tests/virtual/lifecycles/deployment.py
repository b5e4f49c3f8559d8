"""A model of a Deployment behind a headless service. Only the platform is modelled; its pods are real.

Each pod has a new address. A pod is listed while it listens, is not being deleted, and its host reports to
the platform. A deleted pod's address is silent.
"""

import asyncio
from dataclasses import dataclass, field
from math import ceil, inf

import rapid
from rapid.testing import VirtualNetwork
from rapid.testing.deadline import Deadline

SHARDS = ("a", "b", "c")
GRACE = 30.0
LOOKUP_TIMEOUT = 4.0
STEP = 0.5
"""Seconds between two looks of a controller."""


@dataclass(eq=False)
class Pod:
    address: str
    is_broken: bool
    """Whether its program raises soon after it has joined."""
    cluster: rapid.Cluster | None = None
    program: asyncio.Task | None = None
    kubelet: asyncio.Task | None = None
    started_at: float = inf
    joined_at: float = inf
    is_deleted: bool = False
    is_cut_off: bool = False
    """Whether it reaches neither the platform nor its name service."""
    is_dropped: bool = False
    """Whether the platform has given up on its host."""
    is_killed: bool = False
    exits: int = 0
    changes: list = field(default_factory=list)

    @property
    def is_running(self):
        return self.program is not None and not self.program.done()


class Deployment:
    """Runs a service with exclusive shards, and fails as soon as a shard has two owners.

    Args:
        network: The network of the pods.
        witness: Whether the service follows the recipe. Otherwise it has default settings, and its service
            publishes addresses that are not ready.
        handles_sigterm: Whether its program ends its block at SIGTERM.
    """

    witness_wait = None
    delay = 0.0
    """The seconds that caches, and a wait above the default, add to a recovery."""

    def __init__(self, network: VirtualNetwork, *, witness=True, handles_sigterm=False):
        self.network, self.random = network, network.random
        self.has_witness, self.handles_sigterm = witness, handles_sigterm
        self.pods: list[Pod] = []
        """The pods that are not deleted, the oldest first."""
        self.owners: dict[str, tuple[Pod, asyncio.Task]] = {}
        self.lag = self.random.uniform(0, 3)
        """The most seconds by which an answer of the name service is out of date."""
        self.distort = None
        """Called as ``distort(pod, addresses)``, to change an answer or to raise."""
        self.fails_to_start = False
        """Whether all programs raise, as when their database is down."""
        self._lists: list[tuple[float, list[str]]] = [(-inf, [])]
        self._listed: dict[Pod, None] = {}
        self._ending: set[asyncio.Task] = set()

    # what a user does

    def create(self, *, is_broken=False):
        pod = Pod(self.network.address(), is_broken)
        self.pods.append(pod)
        pod.kubelet = asyncio.create_task(self._keep_running(pod))
        self.set_listed(pod, not self.has_witness)
        return pod

    def delete(self, pod):
        """Unlist a pod, and end it with SIGTERM as soon as its host hears of that."""
        self.pods.remove(pod)
        pod.is_deleted = True
        self.set_listed(pod, False)
        self._ending.add(task := asyncio.create_task(self._end(pod)))
        task.add_done_callback(self._forget)

    def scale(self, replicas):
        while len(self.pods) < replicas:
            self.create()
        for pod in self.random.sample(self.pods, len(self.pods) - replicas):
            self.delete(pod)

    async def roll_out(self, *, is_broken=False, seconds=200.0):
        """Replace all pods, with the default surge and unavailability of 25 %, for ``seconds`` at most."""
        old, replicas, deadline = list(self.pods), len(self.pods), self.network.now + seconds
        while old and self.network.now < deadline:
            while len(self.pods) < replicas + ceil(replicas / 4) and len(self.pods) - len(old) < replicas:
                self.create(is_broken=is_broken)
            if sum(map(self._is_available, self.pods)) > replicas - replicas // 4:
                self.delete(old.pop())
            else:
                await asyncio.sleep(STEP)
        return old

    # what happens to pods

    async def kill(self, pod):
        """Kill a pod's process, as for lack of memory."""
        if pod.is_running:
            pod.is_killed = True
            await self.network.crash(pod.address)

    async def lose(self, pods):
        """Turn a host off for good. Its pods stay listed until :meth:`drop`."""
        for pod in pods:
            pod.kubelet.cancel()
            pod.is_killed = True
        await self.network.crash(*(pod.address for pod in pods), silent=True)

    def cut_off(self, pods):
        """Cut a host off from all others, and return a function that reconnects it."""
        fault = self.network.isolate(*(pod.address for pod in pods))
        for pod in pods:
            pod.is_cut_off = True

        def reconnect():
            fault.end()
            for pod in pods:
                pod.is_cut_off = pod.is_dropped = False
                self.set_listed(pod, pod.is_running)

        return reconnect

    def drop(self, pods):
        """Unlist the pods of a host that does not report."""
        for pod in pods:
            pod.is_dropped = True
            self.set_listed(pod, False)

    # what must hold

    def find_workers(self):
        """Return the pod that works on each shard now."""
        return {shard: pod for shard, (pod, task) in self.owners.items() if not task.done()}

    def is_working(self):
        return sum(not pod.is_dropped for pod in self.find_workers().values()) == len(SHARDS)

    def is_whole(self):
        """Whether the desired pods are the members of one view, are ready, and work on all shards."""
        if self._ending or not all(pod.is_running and pod.joined_at < inf for pod in self.pods):
            return False
        statuses = [pod.cluster.status for pod in self.pods]
        views = {(status.view.digest, status.view.size) for status in statuses}
        is_agreed = [size for _, size in views] == [len(self.pods)]
        return is_agreed and all(status.is_ready for status in statuses) and self.is_working()

    async def wait(self, condition, seconds, problem):
        seconds += self.delay
        deadline = Deadline(self.network, seconds)
        while not condition():
            assert not deadline.has_passed(), f"{problem} after {seconds:g} s: {self._describe()}"
            await asyncio.sleep(STEP)

    async def settle(self, seconds=150.0):
        await self.wait(self.is_whole, seconds, "the service needs an operator")

    def _describe(self):
        statuses = {self.network.name(pod.address): self.network.status(pod.address) for pod in self.pods}
        return "; ".join(f"{name}: {one and (one.state.name, one.reason)}" for name, one in statuses.items())

    # the pods' program

    def create_witness(self, look_up, pod):
        return rapid.discovery.witness(look_up, wait=self.witness_wait or 14)

    async def _main(self, pod):
        async def work(shard, token):
            other = self.find_workers().get(shard)
            if other is not None:
                names = [self.network.name(one.address) for one in (other, pod)]
                self._fail(AssertionError(f"{' and '.join(names)} both work on shard {shard}"))
            self.owners[shard] = pod, asyncio.current_task()
            await asyncio.Event().wait()

        async def look_up():
            if pod.is_cut_off:
                await asyncio.sleep(LOOKUP_TIMEOUT)
                raise OSError("the name service does not answer")
            addresses = await self.answer(pod)
            return addresses if self.distort is None else self.distort(pod, addresses)

        seeds = self.create_witness(look_up, pod) if self.has_witness else look_up
        pod.cluster = cluster = rapid.Cluster(
            pod.address, seeds=seeds, bootstrap_expect=1, cluster_name="shop"
        )
        cluster.subscribe(pod.changes.append)
        pod.started_at = self.network.now
        async with cluster:
            pod.joined_at = self.network.now
            async with rapid.shards(cluster, SHARDS, work, name=""):
                if pod.is_broken or self.fails_to_start:
                    await asyncio.sleep(self.random.uniform(0, 3))
                    raise KeyError("DATABASE_URL")
                await asyncio.Event().wait()

    def _fail(self, error):
        # the library would log the exception of a shard, and go on
        asyncio.get_running_loop().call_exception_handler({"message": str(error), "exception": error})

    # the platform

    async def answer(self, pod):
        as_of = self.network.now - self.random.uniform(0, self.lag)
        return next(listed for at, listed in reversed(self._lists) if at <= as_of)

    async def _keep_running(self, pod):
        await asyncio.sleep(self.random.uniform(1, 5))
        backoff = 0.0
        while not pod.is_deleted:
            pod.is_killed = False
            pod.program = self.network.spawn(pod.address, self._main(pod))
            await asyncio.wait([pod.program], timeout=self.random.uniform(0.1, 1))  # the readiness probe
            if not pod.is_cut_off:
                self.set_listed(pod, pod.is_running or not self.has_witness)
            await asyncio.wait([pod.program])
            pod.joined_at, pod.exits = inf, pod.exits + 1
            error = None if pod.program.cancelled() else pod.program.exception()
            if not isinstance(error, KeyError | rapid.JoinError | None):
                self._fail(error)
            await self.network.crash(pod.address)
            await asyncio.sleep(1)
            if self.has_witness and not pod.is_cut_off:
                self.set_listed(pod, False)
            await asyncio.sleep(backoff + self.random.uniform(0, 2))
            backoff = min(40.0, 2 * backoff or 10.0)

    async def _end(self, pod):
        while pod.is_cut_off:  # noqa: ASYNC110 - the kubelet polls
            await asyncio.sleep(STEP)
        await asyncio.sleep(self.random.choice((0, self.random.uniform(0, 0.2))))
        pod.kubelet.cancel()
        if pod.is_running and self.handles_sigterm:
            pod.program.cancel()
            await asyncio.wait([pod.program], timeout=GRACE)
        elif pod.is_running and (run := pod.cluster._run) is not None:
            # the halt and the leave of rapid._member.process.sigterm, as if no hand-off had finished
            self.network.block(pod.address, GRACE)
            halted = {shard: it for shard, it in self.owners.items() if it[0] is pod}
            for shard in halted:
                del self.owners[shard]
            await asyncio.wait([asyncio.wrap_future(run.depart())], timeout=run.departure_timeout)
        await self.network.crash(pod.address)
        if pod.program is not None and not pod.program.cancelled():
            pod.program.exception()
        await asyncio.sleep(1)
        await self.network.crash(pod.address, silent=True)

    def _forget(self, task):
        self._ending.remove(task)
        if not task.cancelled():
            task.result()

    def set_listed(self, pod, is_listed):
        self._listed.pop(pod, None)
        if is_listed and not (pod.is_deleted or pod.is_dropped):
            self._listed[pod] = None
        self._lists.append((self.network.now, sorted(one.address for one in self._listed)))

    def _is_available(self, pod):
        """Whether a pod has been ready for ``minReadySeconds``."""
        return pod.is_running and self.network.now >= pod.joined_at + 5
