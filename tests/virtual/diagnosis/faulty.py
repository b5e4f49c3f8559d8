"""Worlds with one lasting fault. The diagnosis must name its member or link, and blame no other."""

import asyncio
import re
from contextlib import suppress
from functools import partial

import rapid
from rapid.testing import VirtualNetwork
from tests.virtual.diagnosis.operator import Operator
from tests.virtual.diagnosis.service import Service, Verdict, idle

NOTICED_WITHIN = 30.0
"""Seconds after which the fault must be named. Before that, nobody else may be blamed either."""


class Faults:
    """Each method causes a fault, and returns its addresses if that is more than the victim."""

    def __init__(self, service):
        self.service, self.network = service, service.network
        self.victim, *self.others = self.network.random.sample(service.addresses, len(service.addresses))
        self.reject = self.network.random.random() < 0.5

    async def crash(self):
        await self.network.crash(self.victim, silent=not self.reject)

    async def crash_behind_proxy(self):
        self.network.proxy(*self.service.addresses)
        await self.network.crash(self.victim)

    async def suspend(self):
        self.network.suspend(self.victim)

    async def block(self):
        self.network.block(self.victim, 600)

    async def cut_off(self):
        self.network.cut(*self.network.random.sample([self.victim, self.others], 2))

    async def cut_link(self):
        self.network.cut(self.victim, self.others[0])
        return self.victim, self.others[0]

    async def lose_packets(self):
        self.network.link(self.victim, self.others, loss=0.7, both=True)

    async def firewall_out(self):
        self._close(self.victim, self.others)

    async def firewall_in(self):
        self._close(self.others, self.victim)

    async def firewall_link(self):
        self._close(self.victim, self.others[0])
        return self.victim, self.others[0]

    async def joiner_behind_small_mtu(self):
        joiner = self.network.address()
        self.network.limit_packets(self.service.addresses, joiner, size=300)
        return self._join(joiner)

    async def joiner_behind_firewall(self):
        joiner = self.network.address()
        self.network.firewall(self.service.addresses, joiner, reject=self.reject)
        return self._join(joiner)

    def _join(self, joiner):
        async def main(address):
            while True:
                with suppress(rapid.JoinError):
                    async with rapid.Cluster(address, seeds=self.service.addresses):
                        await idle()

        self.network.launch(main, joiner)
        return (joiner,)

    def _close(self, source, target):
        # while the open connections live, a firewall does no harm
        self.network.firewall(source, target, reject=self.reject)
        self.network.sever(source, target)


KINDS = [name for name in vars(Faults) if not name.startswith("_")]


def judge(_, findings, faulty, *, must_name):
    mistakes, is_named = [], False
    for one in findings:
        named = set(re.findall(r"[\w.-]+:\d+", f"{one.text} {one.remedy}"))
        is_named |= named >= faulty
        blamed = set(getattr(one, "suspects", ())) or named
        # a link has a healthy end, and a text also names who reports or suffers
        is_exact = getattr(one, "suspects", ()) and one.code != "broken_link"
        if blamed - faulty if is_exact else blamed and not blamed & faulty:
            mistakes.append(f"blames another than {sorted(faulty)}: {one.code}: {one.text}")
    if must_name and not is_named:
        mistakes.append(f"misses {sorted(faulty)}: {[one.text for one in findings]}")
    return mistakes


def run_seed(seed, network=None):
    verdict = Verdict(KINDS[seed % len(KINDS)])

    async def main(network):
        random, operator = network.random, Operator(network)
        service = await Service(network, random.choice([3, 3, 4, 5]), durable=random.random() < 0.25).start()
        await asyncio.sleep(random.uniform(5, 7))
        faults = Faults(service)
        faulty, began = set(await getattr(faults, verdict.kind)() or [faults.victim]), network.now
        for after in (random.uniform(0, NOTICED_WITHIN), NOTICED_WITHIN + random.uniform(0, 15)):
            await asyncio.sleep(began + after - network.now)
            check = partial(judge, faulty=faulty, must_name=after >= NOTICED_WITHIN)
            await verdict.add(operator, random.choice(faults.others), check)

    (network or VirtualNetwork(seed=seed, shrink=False)).run(main)
    return verdict
