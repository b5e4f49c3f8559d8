"""Decides which environment variables the members inherit, and which are stored with the results."""

import os
import re
from collections.abc import Sequence

from rapid._member.parsing import trim

LOG_LEVEL = "RAPID_LOG_LEVEL"
_TUNING = re.compile(
    r"PYTHON(ASYNCIODEBUG|DEVMODE|HASHSEED|MALLOC|OPTIMIZE|TRACEMALLOC|_GIL|_JIT)"
    r"|GRPC_(DNS_RESOLVER|ENABLE_FORK_SUPPORT|EXPERIMENTS|POLL_STRATEGY|TRACE|VERBOSITY)"
    rf"|PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION|MALLOC_\w+|LD_PRELOAD|GO(GC|MAXPROCS|MEMLIMIT)|{LOG_LEVEL}"
)
"""Variables that change the speed of a member, and hold no secret."""


def list_ignored(*, keep_logs: bool) -> list[str]:
    """Return the ``RAPID_*`` environment variables that are withheld from benchmark members.

    They would configure only some of the compared systems.
    """
    # the agent accepts any letter case, and spaces around a name
    own = (name for name in os.environ if trim(name).upper().startswith("RAPID_"))
    return sorted(name for name in own if not (keep_logs and name == LOG_LEVEL))


def make_environment(*, keep_logs: bool) -> dict[str, str]:
    """Return the environment of a member on this machine."""
    ignored = list_ignored(keep_logs=keep_logs)
    return {name: value for name, value in os.environ.items() if name not in ignored}


def split_variables(command: Sequence[str]) -> tuple[dict[str, str], Sequence[str]]:
    """Return the variable and the command in ``env NAME=VALUE COMMAND``, because Windows has no ``env``."""
    if command[0] != "env":
        return {}, command
    name, _, value = command[1].partition("=")
    return {name: value}, command[2:]


def find_tuning(*, keep_logs: bool) -> dict[str, str]:
    """Return the variables of a member that are known to change its speed."""
    variables = sorted(make_environment(keep_logs=keep_logs).items())
    return {name: value for name, value in variables if _TUNING.fullmatch(name)}
