"""A real member of 0.4.0, which knows no sickness, derives the same owners from a view with a sick member."""

import asyncio
import json
import os
import sys

import pytest

import rapid
from scripts.releases import COMMITS
from scripts.uv import unpack
from tests.compat import owners


@pytest.mark.verify
async def test_both_releases_name_the_same_owners(tmp_path):
    tree, is_well = unpack(COMMITS["0.4.0"], tmp_path), True
    check = rapid.SelfCheck(lambda: is_well, interval=0.1, timeout=30)
    cluster = rapid.Cluster(
        "127.0.0.1:0", metadata={"grpc": "1"}, settings=rapid.Settings.wan(), self_check=check
    )
    async with asyncio.timeout(100), cluster, owners.describing(cluster) as describe:
        me, variables = str(cluster.endpoint), os.environ | {"PYTHONPATH": str(tree)}
        old = await asyncio.create_subprocess_exec(
            sys.executable, owners.__file__, me, env=variables, stdout=asyncio.subprocess.PIPE
        )
        try:
            assert (await old.stdout.readline()).startswith(b"0.4.0")
            for is_well in (True, False, True):
                await cluster.wait_for(
                    predicate=lambda view, well=is_well: (
                        len(view.offers) == 2 and (not view.member(me).sick) is well
                    )
                )
                ours, theirs = describe(), {"version": 0}
                while theirs["version"] < ours["version"]:
                    theirs = json.loads(await old.stdout.readline())
                assert theirs == ours
                assert {me in ours[kind] for kind in ("ring", "leaders", "shards")} == {is_well}
        finally:
            await cluster.close()
            old.kill()
            await old.wait()
