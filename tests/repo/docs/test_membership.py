"""The subscribers of the README, the tutorial and the guide stay correct through an eviction."""

import asyncio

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
    keep_proxy_current, connect = (
        define("docs/guides/membership.md", name) for name in ("keep_proxy_current", "connect")
    )
    reloaded = []

    async def reload(view):
        await asyncio.sleep(2)
        reloaded.append(view)

    async def main(network):
        voters = [await network.add(metadata={"url": url}) for url in "abc"]
        client = await network.add(votes=False, metadata={"rapid.sender": ""})
        network.spawn(client, keep_proxy_current(client, reload))
        async with client.pool(connect) as pool:
            async with pool.use(voters[1].me) as crashed:
                assert not crashed.is_closed
            await miss_a_crash(network, voters, client)
            assert set(pool) == {voters[0].me, voters[2].me}
            await network.until(lambda: crashed.is_closed)
        assert reloaded[-1] == voters[0].view

    VirtualNetwork().run(main)
