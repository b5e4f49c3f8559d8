"""The options and output lines that all agents share. README.md beside this file explains them.

Agents import this module in environments that hold only their own library, so it uses only the standard
library.
"""

import argparse
import json
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass


def report(event: str, **fields: object) -> None:
    """Print an event to standard output, as one JSON object on a line, at once."""
    print(json.dumps({"t": time.time(), "event": event, **fields}), flush=True)


@dataclass(frozen=True, slots=True)
class Printer:
    """Prints the reports of an agent."""

    with_members: bool

    def listening(self) -> None:
        """Report that the process listens."""
        report("listening")

    def view(self, members: Iterable[str]) -> None:
        """Report the view."""
        listed = sorted(members)
        report("view", size=len(listed), **{"members": listed} if self.with_members else {})


def parser(description: str) -> argparse.ArgumentParser:
    """Return a parser of the options that every agent has."""
    options = argparse.ArgumentParser(description=description)
    options.add_argument("--listen", required=True, metavar="HOST:PORT")
    options.add_argument("--seed", action="append", default=[], metavar="HOST:PORT")
    options.add_argument("--no-members", action="store_true", help="print only the sizes of the views")
    options.add_argument("--wait", action="store_true", help="join at a line on standard input")
    options.add_argument("--exit-with-stdin", action="store_true", help="exit when standard input ends")
    return options


def _exit_now() -> None:
    os._exit(1)


def exit_with_stdin(end: Callable[[], object] = _exit_now) -> None:
    """From now on, end the process when standard input ends; ``end`` does it, on another thread."""

    def follow() -> None:
        while os.read(sys.stdin.fileno(), 4096):
            pass
        end()

    threading.Thread(target=follow, name="standard input", daemon=True).start()


def exit_on_signals() -> None:
    """Make the first SIGTERM or SIGINT raise SystemExit(0) in the main thread.

    Later signals are ignored, so that they do not interrupt the leave.
    """
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, _exit)


def _exit(*_: object) -> None:
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)
    sys.exit(0)
