"""``rapid run``: runs a member, and a command on the one member that owns the work."""

import argparse
import asyncio
import errno
import json
import os
import shutil
import signal
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress

from rapid._member.configuration.sources import written_in
from rapid._member.parsing import duration, trim
from rapid._tools.agent.agent_config import configured
from rapid._tools.agent.command.shard_list import parse_shards
from rapid._tools.agent.log_lines import printed_log
from rapid._tools.agent.printable import printable
from rapid._tools.agent.reports import Report
from rapid.cli import agent
from rapid.errors import EndpointError, MetadataError, RapidError, SettingsError
lazy from rapid._tools.agent.command.runner import CommandRunner, start_failure_status
lazy from rapid._tools.agent.service import AgentService

STOPPING = ("SIGTERM", "SIGINT")
PASSED_ON = ("SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2", "SIGWINCH")
CREDENTIALS = ("rapid_secret", "rapid_admin_token")


def configure(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``rapid run``."""
    parser.usage = "rapid run --name NAME [options] -- COMMAND [ARGUMENT ...]"
    parser.description = (
        "Join a cluster, and run COMMAND on exactly one of the members with this name; the others stand by."
        " The command finds its fencing token in RAPID_TOKEN. SIGTERM and SIGINT end it and this member;"
        " SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2 and SIGWINCH are passed on. The member accepts the options,"
        " variables and file of 'rapid agent'."
    )
    parser.epilog = (
        "Exit status: that of the command (128 + N after signal N), 0 on a member that stood by, 127 or 126"
        " when the command cannot start, 1 when the member cannot listen or join, 2 for bad arguments."
    )
    parser.add_argument("--name", required=True, help="the name of the work; members with one name share it")
    shards = parser.add_mutually_exclusive_group()
    shards.add_argument(
        "--shards",
        type=_parse_shards,
        metavar="N|NAME,...|FIRST-LAST",
        help="run the command once for each shard, named in RAPID_SHARD: 0 to N-1, these names, or"
        " this range",
    )
    shards.add_argument(
        "--exact-shards",
        dest="shards",
        type=_parse_exact_shards,
        metavar="NAME,...",
        help="like --shards, but any text between commas is a name: 1-10,21-30 is two shards",
    )
    shards.add_argument(
        "--oldest",
        action="store_true",
        help="run the command on the member that joined first, so that it does not move when others join",
    )
    parser.add_argument(
        "--grace",
        type=_parse_grace,
        default=10.0,
        metavar="SECONDS",
        help="time between SIGTERM and SIGKILL at a planned stop or move (default: 10)",
    )
    agent.configure_fields(parser)
    parser.add_argument("program", nargs=argparse.REMAINDER, metavar="COMMAND", help="the command to run")


def _parse_shards(text: str) -> list[str] | int:
    try:
        return parse_shards(text)
    except ValueError as problem:
        raise argparse.ArgumentTypeError(str(problem)) from None


def _parse_exact_shards(text: str) -> list[str] | int:
    return _parse_shards(json.dumps([name.strip() for name in text.split(",") if name.strip()]))


def _parse_grace(text: str) -> float:
    if 0 <= (seconds := duration(text)) <= 3000:
        return seconds
    raise argparse.ArgumentTypeError(f"{text!r}: expected 0 to 3000 seconds, such as 30 or 2m")


def hide_credentials(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the environment for the command, in which the member's secret and admin token are empty.

    A member refuses an empty value. If the variables were missing, it would silently run without them.
    """
    return {name: "" if trim(name).lower() in CREDENTIALS else value for name, value in environment.items()}


@printed_log()
def run(args: argparse.Namespace) -> int:
    """Run the member and the command. The exit status is described in the epilog of ``rapid run``."""
    environment = hide_credentials(os.environ)  # before the import of gRPC adds to it
    command = args.program[1:] if args.program[:1] == ["--"] else args.program
    if os.name != "posix":
        return _fail("this system has no process groups; use rapid.singleton in a Python program", 2)
    if not command:
        return _fail("no command given; write it after --, as in: rapid run --name beat -- celery beat", 2)
    if not args.name.strip():
        return _fail("--name is empty; give the work a name, such as --name beat", 2)
    # a member that stands by would otherwise find out only at a failover
    if shutil.which(command[0]) is None:
        number = errno.EACCES if os.sep in command[0] and os.path.exists(command[0]) else errno.ENOENT
        return _fail(f"cannot start {command[0]!r}: {os.strerror(number)}", start_failure_status(number))
    joined = asyncio.Event()
    # as under nohup; the command inherits this, and still receives the signal if it installs a handler
    ignored = [number for number in _numbers(PASSED_ON) if signal.getsignal(number) is signal.SIG_IGN]

    def report(event: Report) -> None:
        if event["event"] == "listening":
            _say(f"listening on {event['endpoint']}")
        elif event["event"] == "admin":
            _say(f"admin endpoint at {event['url']}")
        elif "size" in event and not joined.is_set():
            _say(f"joined cluster {event['cluster_id']}")
            joined.set()

    try:
        arguments = agent.given(args)
        configuration = configured(arguments, args.config)
    except (MetadataError, SettingsError) as problem:
        return _fail(problem, 2)
    try:
        service = AgentService(configuration, report)
        runner = CommandRunner(
            service._cluster,
            args.name,
            args.shards,
            command,
            environment,
            args.grace,
            _say,
            ignored,
            oldest=args.oldest,
        )
    except (EndpointError, MetadataError, SettingsError) as problem:
        source = written_in(problem, arguments, args.config)
        return _fail(f"{problem} ({source})" if source else problem, 2)
    try:
        return asyncio.run(_serve(service, runner, joined, ignored))
    except RapidError as problem:
        return _fail(problem, 1)


async def _serve(
    service: AgentService, runner: CommandRunner, joined: asyncio.Event, ignored: list[int]
) -> int:
    """Run the member, and run its commands once it has joined. The commands end before the member leaves."""
    member = asyncio.create_task(service.run())
    try:
        # the agent ends its join at SIGHUP unless it finds that signal ignored
        _handle_signals([each for each in _numbers(PASSED_ON) if each not in ignored], runner.send_signal)
        await _wait_for_either(member, joined)
        if not member.done():
            # until here the agent's own handlers have ended the join at a signal
            _handle_signals(_numbers(PASSED_ON), runner.send_signal)
            _handle_signals(_numbers(STOPPING), runner.stop)
            async with runner.context:
                await _wait_for_either(member, runner.finished)
    finally:
        member.cancel()
        await asyncio.wait([member])
    return runner.status if member.cancelled() else member.result()


def _numbers(names: tuple[str, ...]) -> list[int]:
    return [signal.Signals[name] for name in names]


def _handle_signals(numbers: list[int], handle: Callable[[int], None]) -> None:
    for number in numbers:
        asyncio.get_running_loop().add_signal_handler(number, handle, number)


async def _wait_for_either(member: asyncio.Task[int], event: asyncio.Event) -> None:
    waiting = asyncio.create_task(event.wait())
    await asyncio.wait([member, waiting], return_when=asyncio.FIRST_COMPLETED)
    waiting.cancel()


def _say(line: object) -> None:
    """Print to standard error, because standard output is the command's."""
    with suppress(OSError):
        print(f"rapid run: {printable(line)}", file=sys.stderr, flush=True)


def _fail(problem: object, status: int) -> int:
    _say(problem)
    return status
