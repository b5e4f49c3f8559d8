"""A start that is blocked names its cause and remedy, and one outdated list does not block a majority."""

import asyncio

import pytest

import rapid
from rapid.testing import virtual

SHORT, LONG = 5, pytest.param(20, marks=pytest.mark.slow)


def create_hosts(network, count):
    return sorted((network.address() for _ in range(count)), key=rapid.Endpoint.parse)


async def start(network, options):
    """Start a process at each address with its options, and return the errors of those that fail."""
    errors, started = {}, []

    async def main(address):
        try:
            async with rapid.Cluster(address, **options[address]):
                started.append(address)
                await asyncio.Event().wait()
        except rapid.JoinError as error:
            errors[address] = str(error)

    for address in options:
        network.launch(main, address)
    await network.until(lambda: len(errors) + len(started) == len(options), 90)
    return errors


@pytest.mark.first_case
@pytest.mark.parametrize("size", [SHORT, LONG])
@pytest.mark.parametrize("first", ["refuses", "is silent", "does not vote"])
@virtual
async def test_each_error_names_the_first_seed(network, size, first):
    hosts = create_hosts(network, size)
    options = {host: {"seeds": hosts, "bootstrap_expect": 1} for host in hosts[1:]}
    if first == "is silent":
        network.isolate(hosts[0])
    elif first == "does not vote":
        options[hosts[0]] = {"seeds": hosts, "votes": False}
    errors = await start(network, options)
    assert all(f"the first seed, {hosts[0]}," in errors[host] for host in hosts[1:])


@pytest.mark.parametrize("size", [SHORT, LONG])
@pytest.mark.parametrize("running", [slice(0, None, 3), slice(1, 3)], ids=["a third", "two"])
@virtual
async def test_each_error_says_that_a_majority_of_the_seeds_must_run(network, size, running):
    hosts = create_hosts(network, size)
    errors = await start(network, {host: {"seeds": hosts, "bootstrap_expect": 2} for host in hosts[running]})
    assert all("a majority of the" in errors[host] and ": start " in errors[host] for host in hosts[running])


@pytest.mark.parametrize("size", [7, LONG])
@virtual
async def test_each_error_says_how_to_choose_bootstrap_expect_with_listed_workers(network, size):
    hosts = create_hosts(network, size)
    options = {host: {"seeds": hosts, "votes": False} for host in hosts}
    options |= {host: {"seeds": hosts, "bootstrap_expect": 4} for host in hosts[:3]}
    errors = await start(network, options)
    assert all("bootstrap_expect to a majority of the listed voters" in errors[host] for host in hosts[:3])


def list_outdated(network, size, outdated, known):
    """Return hosts whose lowest ones list ``known`` of them, and more retired hosts."""
    addresses = create_hosts(network, 2 * size + 1)
    hosts, retired = addresses[:size], addresses[size:]
    options = {host: {"seeds": hosts, "bootstrap_expect": size // 2 + 1} for host in hosts}
    for host in hosts[:outdated]:
        options[host]["seeds"] = hosts[:known] + retired
    return hosts, retired, options


@pytest.mark.first_case
@pytest.mark.each_value
@pytest.mark.parametrize("is_silent", [False, True])
@pytest.mark.parametrize(
    ("size", "outdated", "known"),
    [(3, 1, 1), (3, 1, 3), (5, 1, 2), (5, 2, 2), (7, 1, 7), (9, 1, 1), (9, 1, 5)],
)
@virtual
async def test_the_lowest_seeds_with_an_outdated_list_do_not_block_the_rest(
    network, size, outdated, known, is_silent
):
    _, retired, options = list_outdated(network, size, outdated, known)
    for host in retired * is_silent:
        network.isolate(host)
    assert not await start(network, options)


@pytest.mark.first_case
@pytest.mark.parametrize("size", [3, 7])
@virtual
async def test_a_lowest_seed_that_expects_too_many_to_be_a_candidate_does_not_block_the_rest(network, size):
    hosts, _, options = list_outdated(network, size, 1, size)
    del options[hosts[0]]["bootstrap_expect"]
    assert not (await start(network, options)).keys() - hosts[:1]


@pytest.mark.parametrize(("size", "expected"), [(3, 3), pytest.param(20, 20, marks=pytest.mark.slow)])
@virtual
async def test_seeds_that_cannot_pass_over_an_outdated_list_name_it(network, size, expected):
    hosts, _, options = list_outdated(network, size, 1, size)
    errors = await start(network, {host: options[host] | {"bootstrap_expect": expected} for host in hosts})
    assert all(f"The list of seeds at {hosts[0]} may be outdated" in errors[host] for host in hosts[1:])


@virtual
async def test_a_voter_with_the_file_of_an_earlier_installation_is_told_to_delete_it(network, tmp_path):
    *seeds, spare = hosts = create_hosts(network, 4)

    def install(name, addresses):
        options = {"seeds": seeds, "bootstrap_expect": 2, "cluster_name": "shop"}
        return start(
            network, {one: options | {"state": tmp_path / f"{name}{hosts.index(one)}"} for one in addresses}
        )

    await install("old", hosts)
    await asyncio.sleep(6)
    await network.crash(*hosts)
    await install("new", seeds)
    await install("old", [spare])
    await asyncio.sleep(20)
    logged = [one.fields.get("remedy", "") for one in network.events if one.who == network.name(spare)]
    assert any("delete its state file" in remedy for remedy in logged)
    await network.crash(spare)
    (tmp_path / "old3").unlink()
    assert not await install("old", [spare])
    await network.until(lambda: network.status(spare).is_ready, 5)
