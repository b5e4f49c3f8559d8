"""``rapid schedules``, through a real agent in the cluster of an application."""

import asyncio
import json

import pytest

import rapid
from rapid.cli import main
from tests.support.ports import free_endpoints
from tests.support.processes import RAPID, started_on_loop

NAME = "<b>report</b> {daily}/ü"


async def report(tick, token):
    raise AssertionError("it is due on 29 February")


@pytest.mark.slow
async def test_an_operator_lists_resets_and_deletes_a_schedule(capsys, monkeypatch):
    [admin] = free_endpoints(1)
    monkeypatch.setenv("RAPID_ADMIN_TOKEN", "the-token-of-this-test")

    async def command(*arguments):
        status = await asyncio.to_thread(main, ["schedules", "--admin", admin, *arguments])
        return status, "".join(capsys.readouterr())

    async with rapid.Cluster("127.0.0.1:0", settings=rapid.Settings.local()) as cluster, asyncio.timeout(60):
        options = ["--listen", "127.0.0.1:0", "--seed", str(cluster.endpoint), "--admin", admin]
        async with started_on_loop(*RAPID, "agent", *options, stdout=asyncio.subprocess.DEVNULL) as agent:
            async with rapid.schedule(cluster, report, name=NAME, cron="0 3 29 2 *", timezone="Asia/Tokyo"):
                while "Tokyo" not in (listed := (await command())[1]):  # noqa: ASYNC110 - another process
                    await asyncio.sleep(0.1)
                assert f"{NAME}  0 3 29 2 * Asia/Tokyo" in listed
                assert "-02-28T18:00:00Z  1        ok" in listed
                [row] = json.loads((await command("list", NAME, "--json"))[1])["schedules"]
                assert (row["job"], row["hung"], row["running_on"]) == (f"{__name__}.report", False, None)
                assert await command("reset", NAME) == (
                    0,
                    f"{NAME} is reset, and continues with its next tick\n",
                )
            status, said = await command("delete", NAME[:-1])
            assert (status, f"did you mean {NAME!r}" in said) == (1, True)
            assert (await command("delete"))[0] == 2
            with monkeypatch.context() as stranger:
                stranger.delenv("RAPID_ADMIN_TOKEN")
                assert (await command("delete", NAME))[0] == 1
            assert (await command("delete", NAME))[0] == 0
            assert await command() == (0, "the cluster has no schedules\n")
            agent.terminate()
            await agent.wait()
