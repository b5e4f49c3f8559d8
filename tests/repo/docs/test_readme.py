"""The README's snippets do what it says, on three members with a secret."""

import asyncio
import secrets
from contextlib import AsyncExitStack

import rapid
from tests.support.ports import free_endpoints
from tests.support.waiting import until

from .blocks import ROOT, python


async def test_three_hosts_agree_on_the_leader_and_the_owner_and_report_a_removal(monkeypatch):
    _, subscribe, choose, configure = (block.code for block in python(ROOT / "README.md"))
    monkeypatch.setenv("RAPID_SECRET", secrets.token_hex(32))
    addresses, members, printed = free_endpoints(3), [], []
    for host, address in zip((5, 6, 7), addresses, strict=True):
        configure = configure.replace(f"10.0.0.{host}:7400", address)
    for address in addresses:
        exec(configure.replace("0.0.0.0:7400", address), names := {"rapid": rapid})
        members.append(names["cluster"])

    def run(code, member):
        exec(code, {"cluster": member, "print": lambda *words: printed.append(words)})

    async with AsyncExitStack() as stack:
        await asyncio.gather(*map(stack.enter_async_context, members))
        await until(lambda: all(member.view.size == 3 for member in members))
        for member in members:
            run(choose, member)
        assert len({words[:2] for words in printed}) == 2
        assert sorted(words[2] for words in printed[::2]) == [False, False, True]

        printed.clear()
        run(subscribe, members[0])
        await members[1].leave()
        await until(lambda: ("removed:", members[1].endpoint) in printed)
        assert set(printed[:3]) == {("joined:", member.endpoint) for member in members}
