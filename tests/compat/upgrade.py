"""A rolling upgrade of real processes, from a version that speaks an older level of the protocol."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

from scripts.uv import BUILD, WHEELS, unpack, uv

from .environments import Environment, done
from .mixed import Running, agree, until

LEVEL_1 = "b675c0219ea1"
"""The last commit that spoke level 1, without updates and members that do not vote."""
MEMBERS = 3


def build_old(commit: str = LEVEL_1) -> Path:
    """Build the wheel of an old version, and install it into an environment of its own."""
    source = unpack(commit)
    done(uv("build", "--quiet", "--wheel", "--out-dir", str(BUILD / f"wheel-{commit}"), str(source)))
    old = Environment(commit)
    done(uv("venv", "--quiet", "--clear", "--python", sys.executable, str(old.python.parents[1])))
    (wheel,) = (BUILD / f"wheel-{commit}").glob("*.whl")
    done(uv("pip", "install", "--quiet", "--python", str(old.python), *WHEELS, str(wheel)))
    return old.python


async def run(old: Path) -> None:
    """Raise SystemExit unless members of both versions agree after each step of the upgrade."""
    changed = asyncio.Condition()
    running: list[Running] = []
    async with asyncio.TaskGroup() as following:

        async def start(python: Path, name: str) -> None:
            seeds = [one.newest["me"] for one in running]
            running.append(await Running.start(Environment(name), *seeds, python=python))
            following.create_task(running[-1].follow(changed))
            await until(changed, running, lambda: agree(running))

        try:
            for _ in range(MEMBERS):
                await start(old, "old")
            cluster_id = running[0].newest["id"][0]
            for number in range(MEMBERS):
                await start(Path(sys.executable), "new")
                await running[-1].ask("update")
                await until(changed, running, lambda: "level 1" in running[-1].refusal)
                leaving = running.pop(0)
                await leaving.end()
                await until(changed, running, lambda: agree(running))
                print(f"{number + 1} of {MEMBERS} members are upgraded, and all agree")
            if running[0].newest["id"][0] != cluster_id:
                raise SystemExit(f"there is another cluster now: {running[0].newest}")
            await running[0].ask("update")
            me = running[0].newest["me"]
            await until(changed, running, lambda: all(one.members[me].get("asked") for one in running))
            print("the last old member is gone, and updates are agreed on")
        finally:
            for one in running:
                await one.end()
