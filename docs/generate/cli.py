"""The reference of the command line, built here because argparse's help differs between Python versions."""

import argparse
import re
from collections.abc import Iterator

from docs.generate import markdown
from rapid.cli import COMMANDS, whole_parser

type Explained = dict[tuple[str, str], str]
"""For each usage and its text, the first command that has it. Later commands refer to that one."""


def sections() -> Iterator[str]:
    """Yield the paragraphs of the page."""
    yield "# Command line"
    yield "`rapid --version` prints the version, and `rapid COMMAND --help` the options of a command."
    rows = ((f"[`rapid {name}`](#rapid-{name})", summary) for name, summary in COMMANDS.items())
    yield markdown.table(("command", "purpose"), rows)
    yield from _commands(whole_parser(), ["rapid"], {})


def _commands(parser: argparse.ArgumentParser, path: list[str], explained: Explained) -> Iterator[str]:
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            summaries = {choice.dest: choice.help for choice in action._choices_actions}
            for name, command in action.choices.items():
                yield from _command(command, [*path, name], summaries.get(name), explained)


def _command(
    parser: argparse.ArgumentParser, path: list[str], summary: str | None, explained: Explained
) -> Iterator[str]:
    name = " ".join(path)
    yield f"{'#' * len(path)} `{name}`"
    if text := parser.description or summary:
        yield _escape(text[0].upper() + text[1:].rstrip(".") + ".")
    rows = [
        (f"`{_usage(action)}`", _escape((action.help or "") % vars(action)))
        for action in parser._actions
        if action.help != argparse.SUPPRESS
        if not isinstance(action, argparse._HelpAction | argparse._SubParsersAction)
    ]
    shared: dict[str, list[str]] = {}
    for row in rows:
        shared.setdefault(explained.setdefault(row, name), []).append(row[0])
    if own := [row for row in rows if explained[row] == name]:
        yield markdown.table(("argument", "meaning"), own)
    for first, usages in shared.items():
        if first != name:
            yield f"As for {_link(first)}: {', '.join(usages)}."
    epilog = _escape(parser.epilog or "")
    first = explained.setdefault(("", epilog), name)
    is_repeated = first != name and epilog.startswith("Exit status")
    yield f"Exit status: as for {_link(first)}." if is_repeated else epilog
    yield from _commands(parser, path, explained)


def _link(command: str) -> str:
    return f"[`{command}`](#{command.replace(' ', '-')})"


def _usage(action: argparse.Action) -> str:
    flags = ", ".join(action.option_strings)
    if action.nargs == 0:
        return flags
    value = str(action.metavar or action.dest.upper())
    if action.choices and not action.metavar:
        value = "{" + ",".join(map(str, action.choices)) + "}"
    forms: dict[int | str | None, str] = {"?": f"[{value}]", "*": f"[{value} ...]", "+": f"{value} ..."}
    return f"{flags} {forms.get(action.nargs, value)}".strip()


def _escape(text: str) -> str:
    return re.sub(r"([*\[\]])", r"\\\1", text).replace("<", "&lt;")
