"""The parts of the surface that can be read without running a member."""

import argparse
import ast
import dataclasses
import tomllib
from collections.abc import Callable
from pathlib import Path

import rapid
from rapid import cli, counters
from rapid.agent import agent_config, sources


def commands():
    """Return each command, flag and choice, and how many values a flag takes."""
    return set(_options(cli.whole_parser(), "rapid"))


def _options(parser, command):
    yield command
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for name, inner in action.choices.items():
                yield from _options(inner, f"{command} {name}")
            continue
        for flag in action.option_strings or ["ARGUMENT"]:
            yield f"{command} {flag}{' VALUE' * (bool(action.option_strings) and action.nargs != 0)}"
            yield from (f"{command} {flag} {choice}" for choice in action.choices or ())
            if action.option_strings and not action.required:
                yield f"{command} [{flag}]"
            if action.option_strings and action.nargs in ("+", "*"):
                yield f"{command} {flag} VALUE VALUE"


def configuration():
    """Return the keys of a configuration file, the variables, the extras and the entry points."""
    keys = [field.name for field in dataclasses.fields(agent_config.AgentConfig)]
    keys += [f"settings.{field.name}" for field in dataclasses.fields(rapid.Settings)]
    variables = [f"RAPID_{key.upper().replace('.', '__')}" for key in [*keys, "config"]]
    project = _read_project()["project"]
    return {
        *keys,
        *(f"settings.base = {base}" for base in agent_config.BASES),
        *filter(sources.configures, variables),
        *(f"extra {name}" for name in project["optional-dependencies"]),
        *(f"script {name}" for name in project["scripts"]),
        *(
            f"entry point {group} {name}"
            for group, names in project["entry-points"].items()
            for name in names
        ),
    }


def checkout():
    """Return the dependency groups, which the manual's commands name."""
    return {f"group {name}" for name in _read_project()["dependency-groups"]}


def _read_project():
    return tomllib.loads((Path(rapid.__file__).parents[1] / "pyproject.toml").read_text())


def counter_names():
    return set(counters.COUNTERS)


def log_events(package=None):
    """Return each event that the source passes to ``log``, alone and with each of its fields."""
    found = set()
    for file in (package or Path(rapid.__file__).parent).rglob("*.py"):
        text = file.read_text(encoding="utf-8")
        if "log." not in text:
            continue
        tree = ast.parse(text)
        constants = {
            node.targets[0].id: node.value
            for node in tree.body
            if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name)
        }
        for node in ast.walk(tree):
            match node:
                case ast.Call(
                    func=ast.Attribute(value=ast.Name(id="log"), attr=level)
                    | ast.Attribute(attr="_report_limited" as level),
                    args=[*_, last],
                ):
                    event = constants.get(last.id) if isinstance(last, ast.Name) else last
                    if level in _LEVELS and isinstance(event, ast.Constant):
                        fields = {keyword.arg for keyword in node.keywords} - {"exc_info", None}
                        found |= {event.value, *(f"{event.value} | {field}" for field in fields)}
    return found


_LEVELS = {"debug", "info", "warning", "error", "exception", "report", "_report_limited"}
KINDS: dict[str, Callable[[], set[str]]] = {
    "checkout": checkout,
    "commands": commands,
    "configuration": configuration,
    "counters": counter_names,
    "log events": log_events,
}
