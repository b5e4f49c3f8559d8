"""``rapid status`` does not advise a renamed replica to found a second cluster."""

import asyncio
from functools import partial

import rapid
from rapid.testing import VirtualNetwork
from tests.virtual.diagnosis.operator import Operator


def test_a_joiner_with_another_name_is_told_to_correct_it():
    async def main(network):
        addresses = [network.address() for _ in range(3)]

        async def run(address, name):
            async with rapid.Cluster(address, seeds=addresses, cluster_name=name, bootstrap_expect=2):
                await asyncio.Event().wait()

        for address in addresses[1:]:
            network.launch(partial(run, name="old"), address)
        await asyncio.sleep(10)
        network.launch(partial(run, name="new"), addresses[0])
        await asyncio.sleep(12)
        _, findings = await Operator(network).examine(rapid.Endpoint.parse(str(addresses[0])))
        (remedy,) = (finding.remedy for finding in findings if finding.code == "not_a_member")
        assert "cluster name" in remedy
        assert "only seed" not in remedy

    VirtualNetwork().run(main)
