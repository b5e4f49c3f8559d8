"""An operator sees who holds and who waits."""

import asyncio
import json

from rapid import LockStatus
from rapid._tools.agent.work_survey import Workers
from rapid.cli import main
from rapid.testing import virtual
from tests.features.locking.stage import Stage
from tests.tools.agent.stub import Stub, at


@virtual
async def test_any_member_finds_the_holders_and_the_waiters(network):
    stage = Stage(network)
    first, a, b = await stage.start(3)
    observer = await network.add(votes=False)
    holder = await stage.acquire(a)
    stage.request(b, limit=2)
    await asyncio.sleep(1)
    network.partition(first)
    found = await observer.survey_locks(0.2)
    [held], [awaited] = found[a.endpoint], found[b.endpoint]
    assert (held.name, held.token, round(held.seconds)) == ("x", str(holder.held.token), 1)
    assert (awaited.name, awaited.token, awaited.limit) == ("x", None, 2)
    assert (len(found), found[first.endpoint]) == (3, None)
    statuses = [status for one in (a, b) for status in one.work if status.kind == "locks"]
    assert [(status.owned, status.running, status.sample) for status in statuses] == [
        (1, 1, ("x",)),
        (1, 0, ()),
    ]
    workers = Workers()
    workers.add(a.endpoint, a.work)
    workers.follow(a.view)
    assert workers.abandoned == []


async def test_the_command_lists_holders_before_waiters(capsys):
    async def survey_locks():
        return {
            at(1): (LockStatus("", "user:\x1b", 1, None, 9.0), LockStatus("", "other", 1, None, 1.0)),
            at(2): (LockStatus("", "user:\x1b", 1, "ab:3.7", 2.0),),
            at(3): None,
        }

    async def command(*arguments):
        assert await asyncio.to_thread(main, ["locks", "--admin", str(where), *arguments]) == 0
        return capsys.readouterr().out

    stub = Stub()
    stub.survey_locks = survey_locks
    async with stub.serving() as where:
        text = await command("user:")
        rows = json.loads(await command("--json"))["locks"]
    _, holder, waiter, silent = (line.split() for line in text.splitlines())
    assert holder[1:] == ["holds", str(at(2)), "2.0", "1", "ab:3.7"]
    assert waiter[1:] == ["waits", str(at(1)), "9.0", "1"]
    assert silent == ["no", "answer", "from", str(at(3))]
    assert "\x1b" not in text
    assert [row["name"] for row in rows] == ["other", "user:\x1b", "user:\x1b"]
