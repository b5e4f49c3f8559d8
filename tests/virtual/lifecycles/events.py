"""What happens to a Deployment. Each event ends with the number of replicas that the user wants."""

import asyncio

RESUMES_WITHIN = 30.0
"""Seconds from the moment at which the platform drops a host until all shards have an owner again."""


async def roll_out(service):
    old = await service.roll_out(seconds=200 + service.delay)
    assert not old, "the rollout is stuck"


async def roll_back(service):
    replicas = len(service.pods)
    await service.roll_out(is_broken=True, seconds=service.random.uniform(5, 40))
    for pod in [pod for pod in service.pods if pod.is_broken]:
        service.delete(pod)
    service.scale(replicas)


async def recreate(service):
    replicas = len(service.pods)
    service.scale(0)
    await asyncio.sleep(service.random.uniform(0, 6))
    service.scale(replicas)


async def drain(service):
    replicas = len(service.pods)
    for pod in _choose_host(service):
        service.delete(pod)
    service.scale(replicas)


async def autoscale(service):
    for replicas in (10, service.random.randint(1, 5)):
        service.scale(replicas)
        await asyncio.sleep(service.random.uniform(1, 12))


async def loop_crashes(service):
    """All programs fail for a while, as when their database is down."""
    service.fails_to_start = True
    for pod in _choose_host(service):
        if pod.is_running:
            pod.program.cancel()
    await asyncio.sleep(service.random.uniform(5, 25))
    service.fails_to_start = False


async def run_out_of_memory(service):
    for _ in range(service.random.randint(1, 2)):
        for pod in _choose_host(service):
            await service.kill(pod)
        await asyncio.sleep(service.random.uniform(0, 6))


async def lose_host(service):
    replicas, host = len(service.pods), _choose_host(service)
    await service.lose(host)
    await asyncio.sleep(service.random.uniform(0, 12))
    service.drop(host)
    for pod in host:
        service.delete(pod)
    # Kubernetes replaces the pods only minutes later, and other platforms at once
    if not service.pods or service.random.random() < 0.7:
        service.scale(replicas)
    await service.wait(service.is_working, RESUMES_WITHIN, "work has not resumed")
    service.scale(replicas)


async def cut_host_off(service):
    """A host runs on without the others and returns, before or after its pods were dropped or replaced."""
    replicas, host, random = len(service.pods), _choose_host(service), service.random
    reconnect = service.cut_off(host)
    await asyncio.sleep(random.uniform(0, 12))
    if random.random() < 0.8:
        service.drop(host)
        if random.random() < 0.5:
            for pod in host:
                service.delete(pod)
            service.scale(replicas)
        if len(service.pods) > len(host) and random.random() < 0.5:
            await service.wait(service.is_working, RESUMES_WITHIN, "work has not resumed")
        await asyncio.sleep(random.uniform(0, 25))
    reconnect()


async def spoil_names(service):
    """The name service fails, or gives empty, partial, stale or flapping answers. No cluster may end."""
    random, first = service.random, {}

    def fail(pod, addresses):
        raise OSError("SERVFAIL")

    spoil = random.choice(
        [
            fail,
            lambda pod, addresses: [],
            lambda pod, addresses: [pod.address],
            lambda pod, addresses: addresses[len(addresses) // 2 :],
            lambda pod, addresses: first.setdefault(pod, addresses),
            lambda pod, addresses: [one for one in addresses if random.random() < 0.5],
        ]
    )
    victims, before = random.choice((service.pods, _choose_host(service))), _find_cluster_ids(service)
    service.distort = lambda pod, addresses: spoil(pod, addresses) if pod in victims else addresses
    await asyncio.sleep(random.uniform(2, 25))
    service.distort = None
    await service.settle()
    assert _find_cluster_ids(service) == before, "bad answers have ended a cluster that had its quorum"


def _find_cluster_ids(service):
    return {pod.cluster.view.cluster_id for pod in service.pods}


def _choose_host(service):
    """Return the pods of one host: a single one, half of them, or any number."""
    pods, random = service.pods, service.random
    return random.sample(pods, random.choice((1, (len(pods) + 1) // 2, random.randint(1, len(pods)))))


PLANNED = (roll_out, roll_back, recreate, drain, autoscale, loop_crashes)
"""The events in which each process gets its SIGTERM, or raises."""
ALL = (*PLANNED, run_out_of_memory, lose_host, cut_host_off, spoil_names)
NEED_A_WHOLE_SERVICE = (lose_host, cut_host_off, spoil_names)
"""The events whose checks hold only if nothing else is going on."""
