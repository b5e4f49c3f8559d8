"""Starts the members of a benchmark."""

from __future__ import annotations

import sys

from rapid._tools.agent.fleet import AgentProcess, Fleet


async def launch(fleet: Fleet, count: int, *options: str) -> list[AgentProcess]:
    """Start processes of ``benchmarks.calls.member``, and wait until each has entered its block."""
    command = (sys.executable, "-m", "benchmarks.calls.member", *options)
    members = [await fleet.launch(command) for _ in range(count)]
    await fleet.until_each(lambda member: member.is_ready, members, 120, "not ready")
    return members
