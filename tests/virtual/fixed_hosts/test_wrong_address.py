"""A process that advertises an unreachable address is never admitted, and each error names that address."""

import asyncio

import pytest

import rapid
from rapid.testing import virtual


async def start(network, size, listed, faulty, expected, *, is_silent=True, delay=0.0):
    """Start hosts of which one advertises a wrong, lower address. Return it, the errors and the members."""
    wrong, *hosts = sorted((network.address() for _ in range(size + 1)), key=rapid.Endpoint.parse)
    if is_silent:
        network.isolate(wrong)
    errors, members = {}, {}

    async def main(address):
        number = hosts.index(address)
        await asyncio.sleep(delay * (number == faulty))
        options = {"advertise": wrong if number == faulty else None, "bootstrap_expect": expected}
        try:
            async with rapid.Cluster(address, seeds=hosts[:listed], **options) as members[number]:
                await asyncio.Event().wait()
        except rapid.JoinError as error:
            errors[number] = str(error)

    for address in hosts:
        network.launch(main, address)
    await network.until(lambda: len(errors) + len(members) == size, 90)
    for error in errors.values():
        assert wrong in error
        assert "`advertise`" in error
    return errors, members


@pytest.mark.first_case
@pytest.mark.parametrize("is_silent", [False, True], ids=["refusing", "silent"])
@pytest.mark.parametrize("listed", [2, 3], ids=["replica", "seed"])
@virtual
async def test_a_running_cluster_refuses_it(network, listed, is_silent):
    errors, members = await start(network, 3, listed, 2, 2, is_silent=is_silent, delay=5.0)
    assert list(errors) == [2]
    assert members[0].view.version == 2


@virtual
async def test_a_cluster_that_needs_it_names_it(network):
    errors, _ = await start(network, 3, 3, 2, 3)
    assert len(errors) == 3


@pytest.mark.parametrize("expected", [1, 2])
@virtual
async def test_those_that_cannot_join_such_a_founder_name_it(network, expected):
    errors, _ = await start(network, 3, 3, 0, expected)
    assert sorted(errors) == [0, 1, 2][expected == 1 :]
