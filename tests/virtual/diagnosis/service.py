"""A service at fixed addresses, and the verdict on the runs of the command in one world."""

import asyncio
from dataclasses import dataclass, field

import rapid


async def idle(*_):
    await asyncio.Event().wait()


async def work(cluster):
    async with rapid.shards(cluster, 8, idle, name="orders"), rapid.locks(cluster):
        await idle()


class Service:
    """Members that share one list of seeds."""

    def __init__(self, network, size, **options):
        self.network, self.addresses = network, [network.address() for _ in range(size)]
        self.options = {"seeds": self.addresses[:3], **options}
        self.members, self.app = {}, None

    async def start(self, app=work):
        self.app = app
        await asyncio.gather(*map(self.add, self.addresses))
        await self.settle()
        return self

    async def add(self, address, **options):
        self.members[address] = await self.network.add(
            address, **{"app": self.app, **self.options, **options}
        )

    async def settle(self, addresses=None):
        """Wait until these processes are ready, and are the members of one view."""
        addresses = addresses or self.addresses

        def is_whole():
            statuses = [self.network.status(address) for address in addresses]
            if not all(one and one.is_ready and one.view.size == len(addresses) for one in statuses):
                return False
            return len({one.view.digest for one in statuses}) == 1

        await self.network.until(is_whole, 120)


@dataclass
class Verdict:
    kind: str
    runs: int = 0
    mistakes: list = field(default_factory=list)
    printed: list = field(default_factory=list)

    async def add(self, operator, address, judge):
        """Run the command, and judge its findings."""
        self.mistakes += judge(*await operator.examine(address))
        self.runs += 1
