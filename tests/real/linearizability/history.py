"""Turns the records of the members into a history, and has Porcupine check it."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

NEVER = 2**63 - 1
Call = dict[str, Any]


def read_calls(file: Path) -> list[Call]:
    """Return the calls. One with a known outcome has either ``result`` or ``executed``."""
    calls: dict[str, Call] = {}
    for line in file.read_text(encoding="utf-8").splitlines():
        record = json.loads(line)
        at = record.pop("at")
        if "shard" in record or "result" in record:
            record["began" if "shard" in record else "ended"] = at
        calls.setdefault(record["id"], {}).update(record)
    return list(calls.values())


def to_history(calls: list[Call]) -> list[Call]:
    """Return the calls that the checker must order.

    A call that was not executed is left out, so that any effect of it is a violation. One with an unknown
    outcome never ends. It is left out if nobody saw its value, which changes no verdict and keeps the search
    small.
    """
    seen = {call["result"] for call in calls if call.get("result")}
    clients: dict[str, int] = {}
    return [
        {"ended": NEVER, **call, "client": clients.setdefault(call["id"].rpartition(".")[0], len(clients))}
        for call in calls
        if "result" in call or ("executed" not in call and call["write"] in seen)
    ]


def build_checker(directory: Path) -> Path:
    """Compile the checker with the Go that is installed."""
    checker = directory.resolve() / "checker"
    command = ["go", "build", "-buildvcs=false", "-o", str(checker), "."]
    environment = os.environ | {"GOTOOLCHAIN": "local"}
    subprocess.run(command, cwd=Path(__file__).parent / "checker", env=environment, check=True)
    return checker


def is_linearizable(checker: Path, history: list[Call], picture: Path) -> bool:
    done = subprocess.run([checker, "-picture", picture], input=json.dumps(history), text=True, check=False)
    if done.returncode not in (0, 1):
        raise RuntimeError(f"the checker gave no verdict (status {done.returncode})")
    return done.returncode == 0
