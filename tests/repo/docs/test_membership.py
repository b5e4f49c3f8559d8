"""The subscribers of the README, the tutorial and the guide stay correct through an eviction."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from rapid.testing import VirtualNetwork

from .blocks import ROOT, python


def define(page, name, **names):
    """Return what a page defines under this name, without running the statements after the definition."""
    code = next(block.code for block in python(ROOT / page) if f" {name}" in block.code)
    names["__name__"] = "page"
    exec("import rapid\n" + code.partition("\nasync with")[0], names)
    return names[name]


async def miss_a_crash(network, voters, watcher):
    """Cut the watcher off until it is evicted, crash a voter meanwhile, and let the watcher return."""
    first = voters[0]
    await network.until(lambda: first.view.size == 4)
    await asyncio.sleep(1)
    network.cut(None, watcher)
    network.cut(watcher, None)
    await network.until(lambda: first.view.size == 3)
    await network.crash(voters[1])
    await network.until(lambda: first.view.size == 2)
    network.heal()
    await network.until(lambda: first.view.size == 3)
    await asyncio.sleep(5)


@pytest.mark.parametrize("page", ["README.md", "docs/tutorial.md"])
def test_the_first_program_prints_the_view_with_which_it_returns(page):
    printed = []
    program = define(page, "main", print=lambda *words, **_: printed.append(set(words[1:])))

    async def main(network):
        voters = [await network.add() for _ in range(3)]
        watcher = network.address()
        network.spawn(watcher, program(watcher, str(voters[0].endpoint)))
        await miss_a_crash(network, voters, watcher)
        assert printed[-1] == set(map(str, voters[0].view.endpoints))

    VirtualNetwork().run(main)


def test_the_recipes_of_the_guide_follow_a_gap():
    keep_connections, keep_proxy_current, balance = (
        define("docs/guides/membership.md", name)
        for name in ("keep_connections", "keep_proxy_current", "Balancer")
    )
    pool, clients, connected, reloaded = {}, {}, [], []

    @asynccontextmanager
    async def connect(member):
        connected.append(member.endpoint)
        try:
            yield SimpleNamespace(wait_closed=asyncio.Future)
        finally:
            connected.remove(member.endpoint)

    async def reload(view):
        await asyncio.sleep(2)
        reloaded.append(view)

    async def main(network):
        voters = [await network.add(metadata={"url": url}) for url in "abc"]
        client = await network.add(votes=False)
        balancer = balance(client)
        keep_connections(client, pool, connect)
        define("docs/guides/membership.md", "keep_clients")(client, clients)
        network.spawn(client, keep_proxy_current(client, reload))
        assert sorted(balancer.pick() for _ in range(3)) == ["a", "b", "c"]
        await miss_a_crash(network, voters, client)
        assert sorted(balancer.pick() for _ in range(4)) == ["a", "a", "c", "c"]
        assert sorted(connected) == [voters[0].endpoint, voters[2].endpoint]
        assert (set(pool), set(clients)) == (
            {voters[0].node_id, voters[2].node_id},
            set(client.view.endpoints),
        )
        assert reloaded[-1] == voters[0].view

    VirtualNetwork().run(main)


def test_the_pool_of_the_guide_has_a_client_before_joined_runs():
    async def main(network):
        (first, second, _), pool = await network.start(3), {}
        define("docs/guides/membership.md", "keep_clients")(first, pool)
        assert not pool
        client = define("docs/guides/membership.md", "get_client")(pool, second.me)
        await network.until(lambda: len(pool) == 3)
        assert pool[second.endpoint] is client
        await second.leave()
        await network.until(lambda: client.is_closed)

    VirtualNetwork().run(main)


def test_the_balancer_of_the_guide_skips_a_sick_backend():
    async def main(network):
        is_well = True
        await network.add(metadata={"url": "a"})
        await network.add(metadata={"url": "b"}, self_check=lambda: is_well)
        balancer = define("docs/guides/membership.md", "Balancer")(await network.add(votes=False))
        for is_well in (False, True):
            await asyncio.sleep(5)
            assert {balancer.pick() for _ in range(4)} == ({"a", "b"} if is_well else {"a"})

    VirtualNetwork().run(main)
