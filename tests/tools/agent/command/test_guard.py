"""The guard ends a command and all its processes, whatever happens to the member or to the guard."""

import asyncio
import errno
import os
import signal
import sys

import pytest

from rapid._member.process.clock import clock
from rapid._tools.agent.command.guarded import GuardedCommand
from tests.support.processes import is_running, parent_of
from tests.support.waiting import until

pytestmark = pytest.mark.linux

STUBBORN = "trap '' TERM; sleep 300 & trap ': > term' TERM; echo $! $$ > pids.tmp; mv pids.tmp pids; "
STUBBORN += "while :; do wait; done"
"""A shell and its child, which both outlast SIGTERM."""


@pytest.fixture
async def guarded(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    commands = []

    async def start(script, lease=2.0, grace=300.0):
        command = GuardedCommand(["sh", "-c", script], os.environ, lease, grace, lambda pid: None)
        commands.append(command)
        command.extend(clock() + 300)
        await until((tmp_path / "pids").exists)
        return command, [int(pid) for pid in (tmp_path / "pids").read_text().split()]

    yield start
    for command in commands:
        command.send_signal(signal.SIGKILL)
        await command.ended.wait()


async def test_the_group_gets_sigterm_and_then_sigkill_as_the_lease_ends(guarded, tmp_path):
    command, pids = await guarded(STUBBORN, lease=2000.0)
    command.extend(clock() + 200)
    await until((tmp_path / "term").exists)
    assert all(map(is_running, pids))
    command.extend(clock() + 100)
    await command.ended.wait()
    assert (command.expired, command.returncode) == (True, -signal.SIGKILL)
    assert not any(map(is_running, pids))


async def test_a_stop_kills_after_the_grace_period(guarded):
    command, pids = await guarded(STUBBORN, grace=0.1)
    command.stop()
    await command.ended.wait()
    assert (command.expired, command.returncode) == (False, -signal.SIGKILL)
    assert not any(map(is_running, pids))


async def test_no_process_outlives_a_command_that_exits(guarded):
    script = "sleep 300 & a=$!; setsid sleep 300 & echo $a $! > pids.tmp; mv pids.tmp pids; exit 7"
    command, pids = await guarded(script)
    await command.ended.wait()
    assert command.returncode == 7
    assert not any(map(is_running, pids))


async def test_the_group_dies_with_its_guard_without_help_from_the_member(guarded, monkeypatch):
    command, pids = await guarded(STUBBORN)
    monkeypatch.setattr(command, "_kill_group", lambda: None)
    os.kill(parent_of(pids[1]), signal.SIGKILL)
    await until(lambda: not any(map(is_running, pids)))


async def test_the_member_kills_the_group_when_the_guard_is_stopped(guarded):
    command, pids = await guarded(STUBBORN)
    os.kill(parent_of(pids[1]), signal.SIGSTOP)
    command.extend(clock() + 0.2)
    await asyncio.wait_for(command.ended.wait(), 60)
    assert command.expired
    assert not any(map(is_running, pids))


@pytest.mark.parametrize(("left", "expired", "number"), [(0.1, True, None), (300, False, errno.ENOENT)])
async def test_a_command_does_not_start_without_a_lease_or_a_program(left, expired, number):
    command = GuardedCommand(["/no/such/program"], {}, 2.0, 1.0, pytest.fail)
    command.extend(clock() + left)
    await command.ended.wait()
    assert (command.expired, command.errno) == (expired, number)


async def test_the_group_dies_with_a_guard_that_is_killed_just_after_the_start(tmp_path):
    program = f"""if True:
        import os, subprocess, time
        from rapid._tools.agent.command import guard

        def start_and_die(*arguments, start=subprocess.Popen, **options):
            start(*arguments, **options)
            while not os.path.exists("pids"):
                time.sleep(0.01)
            os.kill(os.getpid(), 9)

        os.chdir({str(tmp_path)!r})
        subprocess.Popen = start_and_die
        guard._spawn(["sh", "-c", {STUBBORN!r}], dict(os.environ), lambda: None)
    """
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", program)
    assert await asyncio.wait_for(process.wait(), 60) == -signal.SIGKILL
    pids = [int(pid) for pid in (tmp_path / "pids").read_text().split()]
    try:
        await until(lambda: not any(map(is_running, pids)), within=10)
    finally:
        for pid in filter(is_running, pids):
            os.kill(pid, signal.SIGKILL)
