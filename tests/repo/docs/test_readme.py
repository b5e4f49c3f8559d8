"""The README's snippets do what it says, on three members with a secret."""

import asyncio
import secrets

from tests.support.ports import free_endpoints
from tests.support.waiting import until

from .blocks import ROOT, python


async def test_three_hosts_have_one_leader_and_report_a_removal(monkeypatch):
    addresses, printed, hosts = free_endpoints(3), [], {}
    monkeypatch.setenv("RAPID_SECRET", secrets.token_hex(32))
    monkeypatch.setenv("RAPID_SEEDS", ",".join(addresses))
    code = "".join(block.code for block in python(ROOT / "README.md"))

    async def host(address):
        names = {"__name__": "page", "print": lambda *words: printed.append((address, *map(str, words)))}
        exec(code, names)
        monkeypatch.setenv("RAPID_LISTEN", address)  # read before the first await
        await names["serve"]()

    def leaders():
        return [address for address, word, *_ in printed if word == "leading"]

    try:
        hosts = {address: asyncio.create_task(host(address)) for address in addresses}
        await until(leaders, within=40)
        await until(lambda: len({words[0] for words in printed}) == 3)
        leader = leaders()[-1]
        hosts[leader].cancel()
        for other in set(addresses) - {leader}:
            await until(lambda other=other: (other, "joined:", "removed:", leader) in printed)
        await until(lambda: leaders()[-1] != leader)
    finally:
        for task in hosts.values():
            task.cancel()
            await asyncio.wait([task])
