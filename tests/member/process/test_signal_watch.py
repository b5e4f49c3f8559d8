"""A member hears a SIGTERM that its program handles, and changes nothing about that handler."""

import signal

import pytest

from tests.support.processes import run_python

pytestmark = pytest.mark.linux

PRELUDE = """
import ctypes, os, signal, socket, sys, threading
from contextlib import ExitStack
import rapid

stack, working, saved, signals = ExitStack(), threading.Event(), threading.Event(), []


def handle(number, frame):
    signals.append(number)


def run(token, stop):
    working.set()
    stop.wait()


def save():
    print("saved", flush=True)
    saved.set()


def join(**options):
    settings = rapid.Settings.local(stop_timeout=1)
    cluster = stack.enter_context(rapid.blocking.Cluster("127.0.0.1:0", settings=settings, **options))
    stack.enter_context(rapid.blocking.singleton(cluster, run, name="job", save=save))
    working.wait()
    return cluster


def read_while_signalled(near, far, then):
    \"""Return the result of a read in C that has begun before the signal.\"""
    def send():
        while open(f"/proc/self/task/{os.getpid()}/syscall").read().split()[1:2] != [hex(near.fileno())]:
            pass
        signal.pthread_kill(threading.main_thread().ident, signal.SIGTERM)
        then()

    threading.Thread(target=send).start()
    return ctypes.CDLL(None).read(near.fileno(), ctypes.create_string_buffer(1), 1)
"""


def run(program):
    return run_python("-W", "ignore::ResourceWarning", "-c", PRELUDE + program, timeout=60).stdout.split()


def test_a_member_on_another_thread_hears_the_signal():
    program = """
signal.signal(signal.SIGTERM, handle)
(thread := threading.Thread(target=join)).start()
thread.join()
signal.raise_signal(signal.SIGTERM)
saved.wait()
print(len(signals), signal.getsignal(signal.SIGTERM) is handle)
stack.close()
"""
    assert run(program) == ["saved", "1", "True"]


def test_a_signal_that_reaches_a_thread_of_a_c_library_is_heard():
    program = """
signal.signal(signal.SIGTERM, handle)
join()
libc, thread = ctypes.CDLL(None), ctypes.c_ulong()
libc.pthread_create(ctypes.byref(thread), None, libc.pause, None)
libc.pthread_kill(thread, signal.SIGTERM)
print(saved.wait(30))
stack.close()
"""
    assert run(program) == ["saved", "True"]


@pytest.mark.first_case
@pytest.mark.parametrize("early", [False, True])
def test_the_state_is_saved_while_the_main_thread_stays_in_a_system_call(early):
    program = f"""
if not {early}:
    join()
signal.signal(signal.SIGTERM, handle)
signal.siginterrupt(signal.SIGTERM, False)
if {early}:
    join()
near, far = socket.socketpair()
print(read_while_signalled(near, far, lambda: (saved.wait(), far.send(b"x"))))
stack.close()
"""
    assert run(program) == ["saved", "1"]


@pytest.mark.slow
def test_without_a_handler_the_hand_off_interrupts_no_system_call():
    program = """
join()
print(read_while_signalled(*socket.socketpair(), lambda: None), flush=True)
"""
    done = run_python("-c", PRELUDE + program, timeout=60, check=False)
    assert (done.returncode, done.stdout.split()) == (-signal.SIGTERM, ["saved"])


@pytest.mark.slow
def test_each_signal_still_interrupts_a_system_call():
    program = """
signal.signal(signal.SIGTERM, handle)
join()
near, far = socket.socketpair()
first = read_while_signalled(near, far, lambda: None)
saved.wait()
second = read_while_signalled(near, far, lambda: None)
stack.close()
print(first, second, read_while_signalled(near, far, lambda: None), len(signals))
"""
    assert run(program) == ["saved", "-1", "-1", "-1", "3"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "cause",
    [
        "cluster = join(leave_at_sigterm=False); signal.raise_signal(signal.SIGTERM)",
        "signal.signal(signal.SIGINT, lambda *_: None); cluster = join(); signal.raise_signal(signal.SIGINT)",
        "cluster = join(); os.fork() or (signal.raise_signal(signal.SIGTERM), os._exit(0)); os.wait()",
    ],
    ids=["opted out", "another handler's Ctrl-C", "a child's signal"],
)
def test_the_work_stays_at_a_signal_that_does_not_stop_the_member(cause):
    program = f"""
signal.signal(signal.SIGTERM, handle)
{cause}
print(saved.wait(1), cluster.me.stopping)
stack.close()
"""
    assert run(program) == ["False", "False", "saved"]


def test_a_handler_that_exits_without_closing_the_member_loses_no_state():
    program = """
signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
join()
signal.raise_signal(signal.SIGTERM)
"""
    assert run(program) == ["saved"]
