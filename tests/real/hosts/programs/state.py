"""Reads the state of the process that a library could change."""

import _signal
import asyncio
import gc
import logging
import os
import select
import selectors
import signal
import socket
import subprocess
import sys
import threading
import time
from contextlib import suppress
from contextvars import copy_context
from pathlib import Path

MODULES = (_signal, signal, asyncio, os, select, selectors, socket, subprocess, sys, threading, time)
METHODS = ("call_soon", "call_at", "call_later", "create_task", "time")


def read_state():
    policy, loop = asyncio.get_event_loop_policy(), asyncio._get_running_loop()
    status = dict(line.split(":", 1) for line in Path("/proc/thread-self/status").read_text().splitlines())
    loggers = (logging.root, *logging.root.manager.loggerDict.copy().values())
    state = {
        "threads": sorted(one.name for one in threading.enumerate() if one.name.startswith("rapid")),
        "handlers": {number: signal.getsignal(number) for number in signal.valid_signals()},
        # the C library takes a higher signal with the first thread
        "signals": [int(status[name], 16) % 2**31 for name in ("SigCgt", "SigIgn", "SigBlk")],
        "policy": (policy, dict(vars(policy)), policy._local._loop),
        "loop": loop
        and [loop.get_task_factory(), loop.get_exception_handler(), *map(vars(loop).get, METHODS)],
        "interpreter": (sys.getswitchinterval(), sys.getprofile(), gc.isenabled(), gc.get_threshold()),
        "hooks of generators": sys.get_asyncgen_hooks(),
        "variables": dict(os.environ),
        "context": {
            one.name: value for one, value in copy_context().items() if value and "rapid" in one.name
        },
        "filters": {one.name: [*one.filters] for one in loggers if getattr(one, "filters", None)},
        "root logger": (logging.root.level, [*logging.root.handlers]),
    }
    with suppress(ValueError):  # off the main thread
        state["wake-up"] = signal.set_wakeup_fd(-1)
        signal.set_wakeup_fd(state["wake-up"])
    for module in MODULES:
        state |= {f"{module.__name__}.{name}": one for name, one in vars(module).items() if callable(one)}
    return state


def list_changes(before):
    now = read_state()
    return [
        f"{name}: {was!r} became {now.get(name)!r}" for name, was in before.items() if now.get(name) != was
    ]
