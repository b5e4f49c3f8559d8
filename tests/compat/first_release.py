"""Real processes of 0.0.1 and of this checkout, in a cluster whose view is larger than 64 KiB."""

import subprocess
import sys

from scripts.releases import COMMITS

from .upgrade import build_old

PROGRAM = """
import contextlib, sys
from rapid import JoinError, Settings, blocking

limit, *seeds = sys.argv[1:]
settings = Settings(join_timeout=8.0, **({"message_limit": int(limit)} if limit else {}))
with contextlib.ExitStack() as stack:
    def start(**options):
        return stack.enter_context(blocking.Cluster("127.0.0.1:0", settings=settings, **options))
    if seeds:
        try:
            print("joined", start(seeds=seeds).view.size)
        except JoinError as error:
            print(error)
    else:
        first = start()
        for _ in range(5):
            start(seeds=[first.endpoint], metadata={"padding": "x" * 15_000})
        print(first.endpoint, flush=True)
        sys.stdin.read()
"""


def run():
    """Raise SystemExit unless such a join fails with a remedy, in both directions, and the remedy works."""
    old, new = build_old(COMMITS["0.0.1"]), sys.executable
    for cluster, joiner in ((old, new), (new, old)):
        for limit, expected in (("", ("0.0.1", "message_limit=4194304")), ("4194304", ("joined 7",))):
            with (
                _start(cluster, limit) as host,
                _start(joiner, limit, host.stdout.readline().strip()) as guest,
            ):
                answer = guest.stdout.read()
            if not all(part in answer for part in expected):
                raise SystemExit(f"a process of {joiner} that joins a large view of {cluster} said: {answer}")
            print(f"{'a new' if joiner is new else 'an old'} joiner, message_limit={limit}: {answer.strip()}")


def _start(python, *arguments):
    return subprocess.Popen(
        [python, "-P", "-c", PROGRAM, *arguments],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
