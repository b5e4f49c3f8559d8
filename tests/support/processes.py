"""Starting processes, none of which outlives its test. ``options`` are those of :mod:`subprocess`."""

import asyncio
import re
import subprocess
import sys
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path

from .waiting import until

ROOT = Path(__file__).parents[2]
RAPID = (sys.executable, "-m", "rapid")


def run_command(*command, check=True, text=True, **options):
    """Run a command to its end and capture its output. With ``check``, a failure raises and shows it."""
    done = subprocess.run(command, capture_output=True, text=text, check=False, **options)
    try:
        if check:
            done.check_returncode()
    except subprocess.CalledProcessError as error:
        error.add_note(f"{done.stdout}{done.stderr}")
        raise
    return done


def run_python(*arguments, **options):
    """Run this interpreter as :func:`run_command` does."""
    return run_command(sys.executable, *arguments, **options)


@contextmanager
def started(*command, **options):
    """Yield a running process, and kill it if it outlives the block."""
    with subprocess.Popen(command, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@asynccontextmanager
async def started_on_loop(*command, **options):
    """Yield a process of asyncio, and kill it if it outlives the block."""
    process = await asyncio.create_subprocess_exec(*command, **options)
    try:
        yield process
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.communicate()  # closes its pipes


def is_running(pid):
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    return False


def parent_of(pid):
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])


class Program(subprocess.Popen):
    """A process whose output goes to files in a folder."""

    def __init__(self, arguments, folder, number, **options):
        self._out, self._err = folder / f"{number}.out", folder / f"{number}.err"
        with self._out.open("w") as out, self._err.open("w") as err:
            options.setdefault("stdin", subprocess.DEVNULL)
            super().__init__(arguments, stdout=out, stderr=err, cwd=folder, **options)

    @property
    def output(self):
        return self._out.read_text()

    @property
    def log(self):
        return self._err.read_text()

    async def said(self, pattern):
        """Wait for a match on standard error, and return its last group."""
        found = await until(lambda: re.search(pattern, self.log), lambda: self.log)
        return found[found.lastindex or 0]

    async def status(self):
        await until(lambda: self.poll() is not None, lambda: self.log)
        return self.returncode


class Programs(list):
    """Starts processes; none outlives :meth:`close`."""

    def __init__(self, folder):
        self.folder = folder

    def start(self, *arguments, **options):
        self.append(Program([*map(str, arguments)], self.folder, len(self), **options))
        return self[-1]

    def describe(self):
        return "".join(f"\n--- {program.pid}\n{program.log[-1500:]}" for program in self)

    def close(self):
        for program in self:
            program.kill()
            program.wait()
