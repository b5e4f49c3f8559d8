"""Lifecycles with planned steps only. At no moment may there be a finding, or a printed line.

docs/operations/status.md has one exception: the slow join of a process that starts while its whole cluster is
leaving.
"""

import asyncio
import tempfile
from dataclasses import replace
from math import inf
from pathlib import Path
from random import Random

import rapid
from rapid.testing import VirtualNetwork
from tests.support.virtual_signals import cancel_at_sigterm
from tests.virtual.diagnosis.operator import Operator, printed_lines
from tests.virtual.diagnosis.service import Service, Verdict
from tests.virtual.lifecycles import events
from tests.virtual.lifecycles.deployment import Deployment
from tests.virtual.worlds.bodies import sleeps
from tests.virtual.worlds.plan import draw_plan
from tests.virtual.worlds.run import MEMORY
from tests.virtual.worlds.story import Story
from tests.virtual.worlds.world import World

PAUSE = 3.0
"""The most seconds between two runs of the command."""


async def deploy(network, watch):
    """A Deployment of tests/virtual/lifecycles, with or without a witness. Returns whether the exception
    applies.
    """
    random = network.random
    service = Deployment(network, witness=random.random() < 0.5, handles_sigterm=random.random() < 0.5)
    watch(lambda: [pod.address for pod in service.pods if pod.is_running])
    service.scale(random.randint(2, 4))
    await service.settle()
    choices = {events.roll_out: 4, events.drain: 3, events.recreate: 2, events.autoscale: 1}
    old, before = list(service.pods), service.pods[0].cluster.view.cluster_id
    await random.choices(list(choices), list(choices.values()))[0](service)
    await service.wait(lambda: any(pod.is_running for pod in service.pods), 10, "no pod has started")
    has_joined = any(pod.joined_at < inf for pod in service.pods)
    started_at = min(pod.started_at for pod in service.pods)
    is_leaving = any(pod.cluster.status.state != "closed" for pod in old)
    has_left_since = any(one.event == "left" and one.time > started_at for one in network.events)
    overlaps = not has_joined and (is_leaving or has_left_since)
    await service.settle()
    return overlaps and service.pods[0].cluster.view.cluster_id != before


async def change(network, watch):
    """The planned episodes of tests/virtual/worlds. Its bodies that resist a cancellation are faults."""
    plan = draw_plan(network.random)
    works = tuple(replace(work, body=sleeps, size=0) for work in plan.works)
    with tempfile.TemporaryDirectory(dir=MEMORY) as folder:
        world = World(network, replace(plan, works=works, lease=network.settings.lease), Path(folder))
        watch(lambda: [host for host, one in world.replicas.items() if one.cluster and not one.is_leaving])
        steps = ["re_enter", "update", "replace", "resize", "two_changes", "hand_to_a_newcomer"]
        await Story(world).tell(network.random.sample(steps, 2))


async def restart(network, watch):
    """Rolling restarts at fixed addresses beside a busy lock, as in a rotation of the secret."""
    random = network.random
    service = await Service(network, random.randint(3, 4), durable=random.random() < 0.7).start(busy)
    running = list(service.addresses)
    watch(lambda: running)
    for address in random.sample(running, 2) * 2:
        running.remove(address)
        await network.stop(address)
        await asyncio.sleep(random.choice([0, random.uniform(0, 1), random.uniform(0, 5)]))
        await network.restart(address)
        running.append(address)
        await service.settle()


async def busy(cluster):
    cancel_at_sigterm()
    async with rapid.locks(cluster) as locks:
        while True:
            try:
                async with locks.hold("ledger"):
                    await asyncio.sleep(0.7)
            except rapid.LeaseLost:
                continue


def run_seed(seed, network=None):
    story, moments = (deploy, change, restart)[seed % 3], Random(seed)
    verdict = Verdict(story.__name__)

    async def main(network):
        operator, ended, tasks = Operator(network), asyncio.Event(), []

        async def monitor(list_running):
            while not ended.is_set():
                await asyncio.sleep(moments.uniform(0, PAUSE))
                if running := list_running():
                    await verdict.add(operator, moments.choice(running), judge)

        may_wait = await story(network, lambda running: tasks.append(asyncio.create_task(monitor(running))))
        ended.set()
        await tasks[0]
        verdict.printed = list(lines)
        if may_wait:
            verdict.kind += " beside a cluster that ends"
            verdict.mistakes = [one for one in verdict.mistakes if not one.startswith("not_a_member:")]
            verdict.printed = [line for line in lines if line[0] != "joining takes long"]

    def judge(answers, findings):
        # while all replicas are recreated, nobody answers, and the command rightly says so
        return [f"{one.code}: {one.text}" for one in findings if any(answer.report for answer in answers)]

    with printed_lines() as lines:
        (network or VirtualNetwork(seed=seed, shrink=False)).run(main)
    return verdict
