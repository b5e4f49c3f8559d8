"""Runs the program of :func:`rapid.discovery.command`."""

import asyncio
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from typing import IO

from rapid._base.concurrency.green import find_subprocess
from rapid._base.system.paths import get_directory, locate
from rapid._base.system.processes import kill_group, prepare_command
from rapid._member.seeding.seeds import start_directory
from rapid._member.transport.daemon_thread import on_daemon_thread

_ERROR_TAIL = 300
"""The number of bytes at the end of standard error that a message quotes."""


async def run_command(arguments: Sequence[str], seconds: float, limit: int) -> bytes:
    """Run a program without a shell, and return its standard output.

    Raises OSError when it cannot start, fails, prints more than ``limit`` bytes or exceeds ``seconds``. In
    the last two cases, and on cancellation, the program is killed with its process group.

    After ``os.chdir``, it runs in the directory of the member's start, then if necessary in the new one.
    """
    directory = start_directory.get()
    if directory == get_directory() or locate(".", directory) == ".":
        return await _run(arguments, seconds, limit)
    try:
        output = await _run(arguments, seconds, limit, directory)
    except TimeoutError:
        raise
    except OSError as first:
        try:
            return await _run(arguments, seconds, limit)
        except OSError as second:
            raise type(second)(f"in {directory}: {first}; in the current directory: {second}") from None
    if not output.strip():  # a pipeline succeeds although its file is missing
        with suppress(OSError):  # the list may really be empty
            return await _run(arguments, seconds, limit)
    return output


async def _run(arguments: Sequence[str], seconds: float, limit: int, cwd: str | None = None) -> bytes:
    # threads, because asyncio's subprocesses depend on the application's event loop policy
    process = _start(arguments, cwd)

    def read_output() -> bytes:
        assert process.stdout is not None, "it is a pipe"
        with process.stdout:
            output: bytes = process.stdout.read(limit + 1)
        if len(output) > limit:
            raise OSError(f"{arguments[0]} printed more than {limit} bytes")
        process.wait()
        return output

    try:
        async with asyncio.timeout(seconds):
            output, errors = await asyncio.gather(
                on_daemon_thread(read_output), on_daemon_thread(lambda: _read_tail(process.stderr))
            )
    except BaseException as error:
        _kill(process)
        if isinstance(error, TimeoutError):
            raise TimeoutError(f"{arguments[0]} did not end within {seconds:g} s") from None
        raise
    if process.returncode:
        raise OSError(
            f"{arguments[0]} exited with status {process.returncode}{': ' if errors else ''}{errors}"
        )
    return output


def _start(arguments: Sequence[str], cwd: str | None) -> subprocess.Popen[bytes]:
    command, pipe = prepare_command(arguments), subprocess.PIPE
    try:
        start: type[subprocess.Popen[bytes]] = find_subprocess().Popen
        return start(command, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, process_group=0, cwd=cwd)
    except OSError as error:
        error.filename = arguments[0]  # Windows does not name it
        raise


def _read_tail(stream: IO[bytes] | None) -> str:
    assert stream is not None, "it is a pipe"
    tail = b""
    with stream:
        while chunk := stream.read(1 << 16):
            tail = (tail + chunk)[-_ERROR_TAIL:]
    return " ".join(tail.decode(errors="replace").split())


def _kill(process: subprocess.Popen[bytes]) -> None:
    kill_group(process.pid)
    # a killed process ends at once, unless it hangs in the kernel; the event loop must not wait for that
    with suppress(find_subprocess().TimeoutExpired):
        process.wait(0.05)
