"""The scraper follows its file. ``tests/repo/docs/test_stateful_programs.py`` takes it through faults."""

import asyncio

from examples import scraper
from rapid.testing import VirtualNetwork


def test_the_scraper_starts_added_targets_and_stops_dropped_ones(tmp_path, capsys):
    file = tmp_path / "targets.txt"
    file.write_text("a\nb\n")

    async def main(network):
        seed = await network.add(cluster_name="scrapers")
        network.launch(lambda listen: scraper.main(str(file), listen, str(seed.endpoint)))
        await asyncio.sleep(15)
        file.write_text("b\nc\n")
        await asyncio.sleep(2)
        return capsys.readouterr().out.splitlines()

    assert VirtualNetwork().run(main) == ["started a", "started b", "stopped a", "started c"]
