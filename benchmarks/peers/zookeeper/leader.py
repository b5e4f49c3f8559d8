"""Runs the singleton job while kazoo's Election has elected this process.

It stops as soon as its client is not connected, which kazoo's documentation recommends.
"""

import argparse
import sys
import threading
import time
from functools import partial
from pathlib import Path

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import KazooException

from benchmarks.exclusive.record import JOB, STEP, Writer
from benchmarks.peers.contract import exit_on_signals, exit_with_stdin, report

CONNECT_TIMEOUT = 60.0
RETRY = 0.1
"""Seconds before the process rejoins the election after an error."""


def main() -> None:
    parser = argparse.ArgumentParser(description="A process that records its work as a leader.")
    parser.add_argument("--listen", required=True, metavar="HOST:PORT", help="only its name")
    parser.add_argument("--seed", required=True, metavar="HOST:PORT", help="the server")
    parser.add_argument("--record", required=True, type=Path, metavar="FILE")
    parser.add_argument("--step", type=float, default=0.02, metavar="SECONDS")
    options = parser.parse_args()
    exit_on_signals()
    exit_with_stdin()
    if sys.platform != "linux":
        raise OSError("the clock of the records needs Linux")
    writer = Writer(options.record, partial(time.clock_gettime, time.CLOCK_BOOTTIME))
    connected = threading.Event()

    def state_changed(state: str) -> None:
        if state == KazooState.CONNECTED:
            connected.set()
        else:
            connected.clear()

    def lead() -> None:
        with writer.work(JOB):
            while connected.is_set():
                time.sleep(options.step)
                writer.write(JOB, STEP)

    client = KazooClient(hosts=options.seed)
    client.add_listener(state_changed)
    try:
        client.start(timeout=CONNECT_TIMEOUT)
        report("listening", endpoint=options.listen)
        while True:
            connected.wait()
            try:
                client.Election(f"/{JOB}", options.listen).run(lead)
            except KazooException:
                time.sleep(RETRY)
    finally:
        client.stop()
        client.close()


if __name__ == "__main__":
    main()
