"""What the guide on discovery says, run."""

import asyncio
import re
import secrets
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

import rapid
from rapid import Settings
from tests.member.runtime.test_addresses import V4, member, until_all_agree
from tests.member.transport.names import Names, loopbacks
from tests.repo.docs.programs import defined_by
from tests.support.ports import free_port
from tests.support.waiting import until

GUIDE = Path(__file__).parents[3] / "docs/operations/discovery.md"


@pytest.fixture
def guide(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """What the programs in the guide have defined, one after the other."""
    monkeypatch.setenv("RAPID_SECRET", secrets.token_hex(32))
    defined: dict[str, Any] = {"__name__": "guide"}
    for program in re.findall(r"^```python\n(.*?)^```", GUIDE.read_text(), re.MULTILINE | re.DOTALL):
        exec(compile(program, GUIDE, "exec"), defined)
    return defined


@loopbacks
async def test_pods_start_together(
    guide: dict[str, Any], names: Names, monkeypatch: pytest.MonkeyPatch
) -> None:
    port = free_port()
    names.addresses["cache"] = [f"127.0.0.{number}" for number in (2, 3, 4)]
    pods = []
    for address in names.addresses["cache"]:
        monkeypatch.setenv("POD_IP", address)
        pods.append(guide["pod"](port=port))
    views = await asyncio.gather(*(pod.start() for pod in pods))
    assert {view.size for view in views} == {3}
    await until_all_agree(pods)
    for pod in pods:
        await pod.leave()


async def test_what_is_told_of_another_cluster(capsys: pytest.CaptureFixture[str]) -> None:
    curious = Settings.local(seed_probe_interval=0.05)
    seeds: list[str] = []

    async def provide() -> list[str]:
        return seeds

    async with AsyncExitStack() as stack:
        # the older cluster, since a recent one would yield to the member that is alone
        other = await member(stack, V4, settings=curious)
        await member(stack, V4, [other.endpoint], settings=curious)
        there = other.view.cluster_id
        one = rapid.Cluster(V4, bootstrap_expect=1, seeds=provide, settings=curious)
        stack.push_async_callback(one.close)
        await one.bind()
        seeds.append(str(one.endpoint))
        await one.start()
        alone = one.view.cluster_id
        watching = asyncio.create_task(defined_by("status.md", "def watch")["watch"](one))
        seeds.append(str(other.endpoint))
        said = ""

        def has_said() -> bool:
            nonlocal said
            said += capsys.readouterr().out
            return said.endswith(f"version 3 of {there}: 3 members\n")

        await until(has_said)
        assert said.startswith(
            f"version 1 of {alone}: 1 members\n3 in cluster {there} at {other.endpoint} joining it\n"
        )
        watching.cancel()
