"""The programs of the guide on leaders and sharding work as it says."""

import asyncio
import re
from typing import Any

import pytest

import rapid
from rapid import FencingToken
from rapid.testing import VirtualNetwork, virtual
from tests.support.waiting import until

from .programs import defined_by


@pytest.fixture(scope="module")
def guide() -> dict[str, Any]:
    return defined_by("leaders-and-shards.md", "import asyncio", "async def report", "async def count")


@virtual
async def test_the_guides_program_reports_on_one_member(
    network: VirtualNetwork, guide: dict[str, Any], capsys: pytest.CaptureFixture[str], monkeypatch
) -> None:
    monkeypatch.setenv("RAPID_LISTEN", network.address())
    monkeypatch.setenv("RAPID_BOOTSTRAP_EXPECT", "1")
    program = asyncio.create_task(guide["lead"]())
    said = ""

    def has_reported() -> bool:
        nonlocal said
        said += capsys.readouterr().out
        return "reporting, as of" in said

    await until(has_reported)
    reported = re.search("reporting, as of (.*)", said)
    assert reported is not None
    assert FencingToken.parse(reported[1]).version == 2, "the view that has the offer"
    program.cancel()
    with pytest.raises(asyncio.CancelledError):
        await program


@virtual
async def test_the_guides_counter_answers_calls(network: VirtualNetwork, guide: dict[str, Any]) -> None:
    cluster = rapid.Cluster(network.address(), bootstrap_expect=1, settings=rapid.Settings.local())
    async with cluster, guide["create_counters"](cluster) as counters:
        assert [await guide["count"](counters, "ann") for _ in range(2)] == [1, 2]


@pytest.mark.first_case
@pytest.mark.parametrize(
    ("page", "function"),
    [
        ("leaders-and-shards.md", "main"),
        ("leaders-and-shards.md", "lead"),
        ("locks.md", "main"),
        ("run-once.md", "main"),
    ],
)
def test_the_copies_of_a_program_reunite_after_their_only_seed_has_restarted(
    page: str, function: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = defined_by(page, '"__main__"', f"async def {function}", print=lambda *_, **__: None)[function]
    monkeypatch.setenv("RAPID_BOOTSTRAP_EXPECT", "1")

    async def program(listen, seed=None):
        monkeypatch.setenv("RAPID_LISTEN", listen)
        monkeypatch.setenv("RAPID_SEEDS", seed or listen)
        await run()

    async def main(network: VirtualNetwork) -> None:
        # simulated processes receive no signals
        monkeypatch.setattr(type(asyncio.get_running_loop()), "add_signal_handler", lambda *_: None)
        seed, *others = hosts = [network.address() for _ in range(3)]

        def count_members(host: str) -> int:
            status = network.status(host)
            return status.view.size if status and status.view else 0

        async def wait_for_one_cluster() -> None:
            await network.until(lambda: all(count_members(host) == 3 for host in hosts))

        network.launch(program, seed)
        for host in others:
            network.launch(lambda listen: program(listen, seed), host)
        await wait_for_one_cluster()
        with network.isolate(seed):  # so that it founds a second cluster
            await network.restart(seed)
            await asyncio.sleep(15)
        await wait_for_one_cluster()

    VirtualNetwork().run(main)
