"""The replicas of one service in each set-up of the manual, and a count of their connections."""

import asyncio
from contextlib import contextmanager, suppress
from unittest.mock import patch

import rapid
from rapid.testing.streams import Stream


class Replicas:
    """``listed`` is the answer of their provider. ``owners`` has the replicas that run the singleton."""

    def __init__(self, network, size):
        self.network = network
        self.addresses = sorted((network.address() for _ in range(size)), key=rapid.Endpoint.parse)
        self.listed, self.members, self.owners, self.was_doubled = list(self.addresses), {}, [], False

    async def look_up(self):
        return list(self.listed)

    def launch(self, addresses, *, has_witness=False, works=False, **options):
        """Start replicas. One that cannot join exits."""

        async def work(token):
            self.owners.append(task := asyncio.current_task())
            self.was_doubled |= len(self.owners) > 1
            try:
                await asyncio.Event().wait()
            finally:
                self.owners.remove(task)

        async def main(address):
            seeds = rapid.discovery.witness(self.look_up, wait=14) if has_witness else self.look_up
            with suppress(rapid.JoinError):
                async with rapid.Cluster(
                    address, **{"seeds": seeds, "cluster_name": "shop", "bootstrap_expect": 1, **options}
                ) as one:
                    self.members[address] = one
                    if works:
                        async with rapid.singleton(one, work, name=""):
                            await asyncio.Event().wait()
                    await asyncio.Event().wait()

        for address in addresses:
            self.members.pop(address, None)
            self.network.launch(main, address)

    async def until_formed(self, addresses, within):
        """Wait until exactly these replicas share a view."""

        def is_formed():
            views = [self.members[one].view if one in self.members else None for one in addresses]
            return all(view and view.size == len(addresses) for view in views) and (
                len({view.cluster_id for view in views}) == 1
            )

        await self.network.until(is_formed, within)


@contextmanager
def count_connections():
    """Yield a mock whose ``call_count`` is the number of connections that all servers have accepted."""
    with patch.object(Stream, "_accept", autospec=True, side_effect=Stream._accept) as accept:
        yield accept
