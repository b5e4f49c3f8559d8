"""A real member whose fsync is delayed in the C library."""

import asyncio
import fcntl
import json
import os
import shutil

import pytest

from rapid import Cluster
from tests.support.ports import free_endpoints
from tests.support.processes import RAPID, Programs, run_command
from tests.support.waiting import until

pytestmark = [pytest.mark.linux, pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler")]

SHIM = r"""
#include <fcntl.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/syscall.h>
#include <unistd.h>

/* If the file SLOW_FSYNC exists, mark it, and wait for its lock. */
int fsync(int descriptor) {
    int gate = open(getenv("SLOW_FSYNC"), O_WRONLY | O_APPEND);
    if (gate >= 0 && write(gate, ".", 1) == 1) flock(gate, LOCK_SH);
    close(gate);
    return syscall(SYS_fsync, descriptor);
}
int fdatasync(int descriptor) { return fsync(descriptor); }
"""


@pytest.mark.slow
async def test_a_delayed_fsync_is_named_and_nothing_else_is_blamed(tmp_path):
    (tmp_path / "shim.c").write_text(SHIM)
    await asyncio.to_thread(run_command, "cc", "-shared", "-fPIC", "-o", "shim.so", "shim.c", cwd=tmp_path)
    gate, state, programs = tmp_path / "gate", tmp_path / "slow.sqlite", Programs(tmp_path)
    variables = os.environ | {"LD_PRELOAD": str(tmp_path / "shim.so"), "SLOW_FSYNC": str(gate)}
    first, second, slow = free_endpoints(3)
    async with (
        Cluster(first, state=tmp_path / "a.sqlite") as a,
        Cluster(second, seeds=[first], state=tmp_path / "b.sqlite"),
    ):
        try:
            options = ("--listen", slow, "--seed", first, "--state", state)
            agent = programs.start(*RAPID, "agent", *options, env=variables)
            await a.wait_for(3, timeout=60)
            with gate.open("w") as held:
                fcntl.flock(held, fcntl.LOCK_EX)
                await a.update(metadata={"cause": "a view"})
                await until(gate.read_text)
                command = programs.start(*RAPID, "status", first, slow, "--json", "--patience", "0.1")
                await until(lambda: a.stats.get("status_requests"))
                await asyncio.sleep(4)  # the write outlasts the command's timeout
            await command.status()
            report = json.loads(command.output)
            assert str(state) in await agent.said("the disk of the state file is slow.*")
        finally:
            programs.close()
    notes = [one["text"] for one in report["findings"] if one["code"] == "slow_disk"]
    assert any(str(state) in note for note in notes), report["findings"]
    (status,) = [one["status"] for one in report["members"] if one["address"] == slow]
    assert status["slow_writes"][0]["seconds"] >= 4
    assert status["counters"]["slow_state_writes"] >= 1
    assert status["counters"]["state_write_milliseconds"] >= 4000
    assert status["stalls"] == []
    assert not [word for word in ("GIL", "debugger", "network failed") if word in agent.log]
