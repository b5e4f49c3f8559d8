"""The displays of the demo: a live table, plain lines, or none."""

import argparse
import sys
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import AbstractContextManager
from importlib.util import find_spec
from typing import Any, override

lazy from rich.columns import Columns
lazy from rich.console import Group, RenderableType
lazy from rich.live import Live
lazy from rich.text import Text

from rapid._base.system.processes import is_broken_pipe
from rapid._tools.agent.fleet import AgentProcess
from rapid._tools.agent.output import FLUSH, LineWriter
from rapid._tools.agent.printable import printable


def display_for(args: argparse.Namespace) -> Display:
    """Return a live table on a terminal if rich is installed, otherwise plain lines."""
    if args.json:
        return Display()
    if sys.stdout.isatty() and find_spec("rich") is not None:
        return Table()
    return Lines()


class Display(AbstractContextManager["Display"]):
    """Gets each phase of the demo, and the agents after each of their reports. This base shows nothing."""

    def phase(self, text: str) -> None:
        pass

    def show(self, agents: Sequence[AgentProcess]) -> None:
        pass

    @override
    def __exit__(self, *_: object) -> None:
        pass


class Lines(Display):
    """Prints the demo's steps as plain lines, and each view when the first and the last process has it."""

    def __init__(self) -> None:
        self._begun = time.monotonic()
        # a slow reader must not block the event loop, which handles the signals
        self._out = LineWriter(
            sys.stdout.fileno(), "standard output", "{} lines are missing here".format, Counter()
        )
        self._first: set[int] = set()
        self._complete: set[int] = set()

    @override
    def phase(self, text: str) -> None:
        self._print(text)

    @override
    def show(self, agents: Sequence[AgentProcess]) -> None:
        alive = [agent for agent in agents if not agent.is_killed and agent.view is not None]
        newest = max((agent.views[-1]["version"] for agent in alive), default=0)
        for agent in alive:
            view = agent.views[-1]
            if view["version"] == newest and newest not in self._first:
                self._first.add(newest)
                self._print(f"  version {newest}, size {view['size']}: first seen by {agent}")
        have = [agent for agent in alive if agent.views[-1]["version"] == newest]
        if newest not in self._complete and alive and len(have) == have[0].size:
            self._complete.add(newest)
            self._print(f"  version {newest}, size {len(have)}: seen by all")

    def _print(self, text: str) -> None:
        if (problem := self._out.problem) is not None and is_broken_pipe(problem):
            raise problem
        self._out.write(f"{time.monotonic() - self._begun:8.3f}  {printable(text)}")

    @override
    def __exit__(self, *_: object) -> None:
        self._out.close(FLUSH)


class Table(Display):
    """Shows the newest view of each process, and the number of processes with each view."""

    _STYLES = ("cyan", "green", "magenta", "yellow", "blue")

    def __init__(self) -> None:
        self._agents: Sequence[AgentProcess] = ()
        self._phases: list[str] = []
        self._begun = time.monotonic()
        self._live = Live(get_renderable=self.rendered, refresh_per_second=12)

    @override
    def __enter__(self) -> Table:
        self._live.start()
        return self

    @override
    def __exit__(self, *_: object) -> None:
        self._live.stop()

    @override
    def phase(self, text: str) -> None:
        self._phases.append(f"{time.monotonic() - self._begun:8.3f}  {printable(text)}")

    @override
    def show(self, agents: Sequence[AgentProcess]) -> None:
        self._agents = agents

    def rendered(self) -> RenderableType:
        """Render the demo's phases, a cell for each process, and the number of processes with each view."""
        versions: dict[int, Any] = {}
        for agent in self._agents:
            if agent.view is not None and not agent.is_killed:
                versions.setdefault(agent.view["version"], []).append(agent)
        progress = [
            Text(f"version {version}, size {have[0].size}: seen by {len(have)}", style=self._style(version))
            for version, have in sorted(versions.items())
        ]
        cells = Columns([self._cell(agent) for agent in self._agents], padding=(0, 3))
        return Group(*map(Text, self._phases), cells, *progress)

    def _cell(self, agent: AgentProcess) -> Text:
        name = printable(agent.endpoint or "starting")
        if agent.is_killed:
            return Text(f"{name:<15} {'killed':<13}", style="red strike")
        if agent.view is None:
            return Text(f"{name:<29}", style="dim")
        version = agent.view["version"]
        return Text(f"{name:<15} v{version:<3} sees {agent.size:<3}", style=self._style(version))

    def _style(self, version: int) -> str:
        return self._STYLES[version % len(self._STYLES)]
