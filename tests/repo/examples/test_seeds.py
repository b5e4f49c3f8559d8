"""No example founds a second cluster when its first seed starts while it is cut off."""

import asyncio
import secrets
from contextlib import suppress
from importlib import import_module

import pytest

import rapid
from rapid.testing import VirtualNetwork

PROGRAMS = {
    "scraper": lambda example, listen, seeds: example.main("targets", listen, *seeds),
    "placement.__main__": lambda example, listen, seeds: example.main(":memory:", listen, *seeds),
    "datastore.__main__": lambda example, listen, seeds: example.main(listen, "a:1", "a:1", *seeds),
}


class Created(Exception):
    """Stops an example once it has created its member, because the rest needs real sockets or threads."""


@pytest.mark.parametrize("name", PROGRAMS)
def test_a_seed_that_starts_behind_a_partition_waits_for_the_others(name, monkeypatch):
    monkeypatch.setenv("RAPID_SECRET", secrets.token_hex(32))
    example, create, members = import_module(f"examples.{name}"), rapid.Cluster, {}

    def intercept(listen, **options):
        members[listen] = create(listen, **options | {"tls": None})  # the virtual network does not encrypt
        raise Created

    async def start(listen, seeds):
        with monkeypatch.context() as patch, suppress(Created):
            patch.setattr(rapid, "Cluster", intercept)
            await PROGRAMS[name](example, listen, seeds)
        return await members[listen].start()

    async def main(network):
        alone, *seeds = (network.address() for _ in range(4))
        assert (await network.spawn(alone, start(alone, []))).size == 1
        first, *others = seeds
        with network.isolate(first):
            joining = network.spawn(first, start(first, seeds))
            await asyncio.sleep(15)
            assert not joining.done()
            view, _ = await asyncio.gather(*(network.spawn(one, start(one, seeds)) for one in others))
        assert (await joining).cluster_id == view.cluster_id

    VirtualNetwork().run(main)
