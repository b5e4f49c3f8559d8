"""A member leaves at a SIGTERM that its program does not handle, and the process ends as it would have."""

import queue
import shutil
import signal
import subprocess
import sys

import pytest

from rapid import Settings, blocking
from tests.member.process.test_ordinary_end import founder, removal
from tests.real.platforms.isolation import unshare
from tests.support.markers import slow_except
from tests.support.processes import run_command

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="SIGTERM cannot be handled")

PROGRAM = """
import asyncio, faulthandler, hashlib, os, signal, sys, threading, time
from signal import getsignal
import rapid
from rapid import blocking

SEED, HOW, PATH = sys.argv[1:]
OPTIONS = {"seeds": [SEED], "settings": rapid.Settings.local(exit_timeout=20)}


def member(**options):
    return blocking.Cluster("127.0.0.1:0", **OPTIONS, **options)


def terminate():
    os.kill(os.getpid(), signal.SIGTERM)


def terminate_and_go_on():
    try:
        terminate()
        time.sleep(30)
    finally:
        print("went on", flush=True)


def terminate_again_and_again():
    while True:
        terminate()
        time.sleep(0.1)


async def with_work(end):
    async def job(token):
        end()

    async with rapid.Cluster("127.0.0.1:0", **OPTIONS, metadata={"role": "a"}) as cluster:
        async with rapid.singleton(cluster, job, name="", role="a"):
            await asyncio.sleep(30)


async def with_state():
    async def job(token):
        print("owner", flush=True)
        await asyncio.sleep(30)

    async def save():
        return b"42"

    async with rapid.Cluster("127.0.0.1:0", **OPTIONS, state=PATH or None) as cluster:
        async with rapid.singleton(cluster, job, name="job", save=save):
            await asyncio.sleep(30)


async def around_uvicorn():
    import uvicorn

    async def app(scope, receive, send):
        await receive()
        await send({"type": "lifespan.startup.complete"})
        asyncio.get_running_loop().call_later(0.01, terminate)
        await receive()
        print("shut down", flush=True)
        await send({"type": "lifespan.shutdown.complete"})

    async with rapid.Cluster("127.0.0.1:0", **OPTIONS):
        await uvicorn.Server(uvicorn.Config(app, port=0, log_level="error")).serve()


def on_thread():
    with member():
        terminate()
        time.sleep(30)


def chain():
    def handle(number, frame):
        print("shut down", flush=True)
        signal.signal(number, previous)
        signal.raise_signal(number)
        print("went on", flush=True)

    previous = signal.signal(signal.SIGTERM, handle)
    assert previous is signal.SIG_DFL
    assert getsignal(signal.SIGTERM) is handle


async def remove_handler():
    loop, received = asyncio.get_running_loop(), asyncio.Event()
    async with rapid.Cluster("127.0.0.1:0", **OPTIONS):
        loop.add_signal_handler(signal.SIGTERM, received.set)
        terminate()
        await received.wait()
        print("shut down", flush=True)
        loop.remove_signal_handler(signal.SIGTERM)
        terminate_and_go_on()


def terminate_in_long_call():
    threading.Timer(0.2, terminate).start()
    hashlib.pbkdf2_hmac("sha512", b"", b"", 2**31 - 1)


def terminate_in_import():
    class Finder:  # Python holds its import lock while it asks a finder
        def find_spec(self, name, path, target=None):
            if name == "large_package":
                terminate()
                time.sleep(30)

    sys.meta_path.insert(0, Finder())
    import large_package


def hold_gil(then):
    import ctypes

    ctypes.PyDLL(None).system(f"kill {os.getpid()}; {then}".encode())
    print("went on", flush=True)


if "GIL" in HOW or "chained" in HOW:
    # These print directly after the signal, and a busy machine must not pass for a stuck library.
    from rapid._member.process import sigterm

    sigterm.PING_TIMEOUT = 20

match HOW:
    case "chained later":
        with member():
            assert getsignal(signal.SIGTERM) is signal.SIG_DFL
            chain()
            terminate_and_go_on()
    case "chained earlier":
        chain()
        with member():
            terminate_and_go_on()
    case "chained over a thread's member":
        starter = threading.Thread(target=(cluster := member()).start)
        starter.start()
        starter.join()
        chain()
        terminate_and_go_on()
    case "removed from asyncio":
        asyncio.run(remove_handler())
    case "removed from uvloop":
        import uvloop

        uvloop.run(remove_handler())
    case "restored before a long call":
        with member():
            signal.signal(signal.SIGTERM, signal.signal(signal.SIGTERM, signal.SIG_IGN))
            terminate_in_long_call()
    case "invalid handler":
        with member():
            try:
                signal.signal(signal.SIGTERM, None)
            except TypeError:
                terminate_in_long_call()
    case "holding the GIL":
        with member():
            hold_gil("true")
    case "turned off, holding the GIL":
        with member(leave_at_sigterm=False):
            hold_gil(f"while grep -qs 'State:.[RS]' /proc/{os.getpid()}/status; do sleep 0.1; done")
    case "blocking":
        with member():
            terminate_and_go_on()
    case "exclusive work":
        asyncio.run(with_work(terminate_and_go_on))
    case "state":
        asyncio.run(with_state())
    case "state on threads":
        lock = threading.Lock()

        def job(token, stop):
            print("owner", flush=True)
            stop.wait()

        def save():
            with lock:  # a halted main thread would keep it
                return b"42"

        with member() as cluster, blocking.singleton(cluster, job, name="job", save=save):
            while True:
                with lock:
                    time.sleep(0.05)
                time.sleep(0.001)
    case "repeated signals":
        OPTIONS["settings"] = rapid.Settings.local(exit_timeout=20, lease=3)
        asyncio.run(with_work(threading.Thread(target=terminate_again_and_again).start))
    case "around uvicorn":
        asyncio.run(around_uvicorn())
    case "started on a thread":
        threading.Thread(target=on_thread).start()
    case "in a long call":
        with member():
            terminate_in_long_call()
    case "in an import":
        with member():
            terminate_in_import()
    case "holding the library's lock":
        with member() as cluster:
            with cluster._cluster._feed.lock:
                terminate()
            time.sleep(30)
    case "second member":
        member().close()
        with blocking.Cluster("127.0.0.1:0"):
            pass
        with member():
            with blocking.Cluster("127.0.0.1:0"):
                pass
            terminate_and_go_on()
    case "turned off":
        with member(leave_at_sigterm=False):
            assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
            terminate_and_go_on()
    case "durable":
        with member(state=PATH):
            terminate_and_go_on()
    case "own handlers":
        calls = []
        with member():
            children = []
            for _ in range(5):
                if not (child := os.fork()):
                    time.sleep(30)
                    os._exit(0)
                os.kill(child, signal.SIGTERM)
                children.append(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
            assert children == 5 * [-signal.SIGTERM], children
        assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
        with member():
            signal.signal(signal.SIGTERM, lambda *given: calls.append(given))
            terminate()
        terminate()
        with member():
            terminate()
        assert len(calls) == 3, calls
        with member():
            signal.signal(signal.SIGTERM, signal.SIG_IGN)
        with member():
            terminate()
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        faulthandler.register(signal.SIGTERM, open(os.devnull, "w"))
        with member():
            terminate()
        terminate()
"""


def run(seed, how, path="", launcher=()):
    command = [*launcher, sys.executable, "-W", "ignore", "-c", PROGRAM, str(seed.endpoint), how, str(path)]
    return run_command(*command, timeout=60, check=False)


@pytest.mark.parametrize(
    "how",
    slow_except(
        [
            "blocking",
            "in a long call",
            "in an import",
            "started on a thread",
            "holding the library's lock",
            "second member",
            "restored before a long call",
            "invalid handler",
            "holding the GIL",
        ],
        "in an import",
    ),
)
def test_the_member_leaves_and_the_signal_ends_the_process(how):
    with founder() as (cluster, changes):
        done = run(cluster, how)
        assert (done.returncode, done.stdout, done.stderr) == (-signal.SIGTERM, "", "")
        assert removal(changes).left


@pytest.mark.parametrize(
    "how",
    slow_except(
        [
            "chained later",
            "chained earlier",
            "removed from asyncio",
            "around uvicorn",
            "removed from uvloop",
            "chained over a thread's member",
        ],
        "chained later",
    ),
)
def test_the_member_leaves_once_the_program_has_restored_the_default(how):
    with founder() as (cluster, changes):
        done = run(cluster, how)
        assert (done.returncode, done.stdout, done.stderr) == (-signal.SIGTERM, "shut down\n", "")
        assert removal(changes).left


@pytest.mark.slow
def test_a_member_with_exclusive_work_leaves():
    with blocking.Cluster("127.0.0.1:0", settings=Settings.local()) as cluster:
        changes = cluster.changes(30)
        done = run(cluster, "exclusive work")
        assert (done.returncode, done.stdout) == (-signal.SIGTERM, "")
        assert removal(changes).left


@pytest.mark.first_case
@pytest.mark.parametrize(
    ("how", "is_durable"),
    [("state", False), ("state on threads", False), pytest.param("state", True, marks=pytest.mark.slow)],
)
def test_the_member_hands_its_state_off(how, is_durable, tmp_path):
    restored, path = queue.SimpleQueue(), str(tmp_path / "state") if is_durable else ""
    with blocking.Cluster("127.0.0.1:0", settings=Settings.local()) as cluster:
        command = [sys.executable, "-W", "ignore", "-c", PROGRAM, str(cluster.endpoint), how, path]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as owner:
            try:
                assert owner.stdout.readline() == "owner\n"
                owner.terminate()  # its state waits for a successor
                functions = {"save": lambda: None, "restore": restored.put, "successor_timeout": 0}
                cluster.wait_for(
                    predicate=lambda view: not view.offering("singleton", "job").size, timeout=30
                )
                with blocking.singleton(cluster, lambda token, stop: stop.wait(), name="job", **functions):
                    assert restored.get(timeout=30) == b"42"
                    assert owner.wait(30) == -signal.SIGTERM
                    if is_durable:
                        cluster.close()
            finally:
                owner.kill()


def test_further_signals_do_not_cut_the_wait_for_the_lease_short():
    with blocking.Cluster("127.0.0.1:0", settings=Settings.local(lease=3)) as cluster:
        changes = cluster.changes(60)
        assert run(cluster, "repeated signals").returncode == -signal.SIGTERM
        assert cluster.view.size == 1
        assert removal(changes).left


@pytest.mark.slow
@pytest.mark.parametrize("how", ["turned off", "turned off, holding the GIL", "durable"])
def test_other_members_do_not_leave(how, tmp_path):
    with founder() as (cluster, _):
        done = run(cluster, how, tmp_path / "state")
        assert (done.returncode, done.stdout, done.stderr) == (-signal.SIGTERM, "", "")
        assert cluster.view.size == 2
        cluster.close()


@pytest.mark.slow
def test_the_handlers_of_the_program_and_forked_children_are_untouched():
    with founder() as (cluster, _):
        done = run(cluster, "own handlers")
        assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.slow
def test_pid_1_leaves_and_exits():
    launcher = unshare("--pid", "--fork", "--kill-child")
    if not shutil.which("unshare") or subprocess.run([*launcher, "true"], check=False).returncode:
        pytest.skip("there are no PID namespaces here")
    with founder() as (cluster, changes):
        done = run(cluster, "blocking", launcher=launcher)
        assert (done.returncode, done.stdout, done.stderr) == (128 + signal.SIGTERM, "", "")
        assert removal(changes).left
