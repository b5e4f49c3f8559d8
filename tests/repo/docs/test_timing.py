"""The settings of the guide on timing do what it says."""

import asyncio
import re

import pytest

from rapid.testing import VirtualNetwork

from .blocks import ROOT, python

PAGE = ROOT / "docs/operations/timing.md"


@pytest.fixture(scope="module")
def names():
    found = {}
    for block in python(PAGE):
        exec(block.code, found)
    return found | {"defaults": found["rapid"].Settings()}


async def time_removal(network, *, silent):
    *staying, victim = network.members
    began = network.now
    await network.crash(victim, silent=silent)
    await network.until(lambda: staying[0].view.size == len(staying), timeout=120)
    return network.now - began


@pytest.mark.first_case
@pytest.mark.parametrize("name", ["defaults", "fast", "patient", "distant"])
def test_the_table_has_the_times_of_the_removals(names, name):
    row = re.search(rf"^\|.*{name}.*\| ([\d.]+) s \| ([\d.]+) s \|$", PAGE.read_text(encoding="utf-8"), re.M)

    async def main(network):
        await network.start(5)
        for silent, stated in ((True, row[1]), (False, row[2])):
            await asyncio.sleep(20)
            assert await time_removal(network, silent=silent) == pytest.approx(float(stated), rel=0.35)

    VirtualNetwork(settings=names[name]).run(main)


def test_patient_members_tolerate_the_stated_pause(names):
    async def main(network):
        first, *_, paused = await network.start(5)
        await asyncio.sleep(10)
        before = first.view
        with network.suspend(paused):
            await asyncio.sleep(15)
        await asyncio.sleep(15)
        assert first.view == before

    VirtualNetwork(settings=names["patient"]).run(main)
