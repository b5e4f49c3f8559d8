"""Usage: greenlets PATCH CASE. Each case fails with an exception."""

import sys
from importlib import import_module

PATCH, CASE = sys.argv[1:]
green = import_module(PATCH.partition("_")[0])
patch = green.monkey_patch if "eventlet" in PATCH else import_module("gevent.monkey").patch_all
patch(thread=not PATCH.endswith("with_threads"))

# ruff: noqa: E402 - patches come first
import asyncio
import gc
import logging
import os
import signal
import socket
import threading
import time
from contextlib import suppress

import rapid
from rapid import blocking, discovery
from rapid._base.concurrency import originals, threads

ANY = "127.0.0.1:0"


def create_member(**options):
    return blocking.Cluster(ANY, seeds=discovery.directory(os.path.abspath("members")), **options)


def count_files():
    gc.collect()
    return len(os.listdir("/proc/self/fd"))


def contend():
    """A greenlet that waits lets the others run, or the lock's holder would never go on."""
    total = 0

    def work():
        nonlocal total
        for _ in range(5):
            with locks.hold("total"):
                seen = total
                time.sleep(0.001)
                total = seen + 1
            assert peers.call(cluster.endpoint, b"a", 45) == b"A"
            cluster.survey_work()

    with (
        create_member() as cluster,
        blocking.locks(cluster) as locks,
        blocking.messages(cluster, "echo", lambda _, payload: payload.upper()) as peers,
    ):
        for one in [green.spawn(work) for _ in range(20)]:
            one.wait() if "eventlet" in PATCH else one.get()
        assert total == 20 * 5
        green.spawn(cluster.update, metadata={"a": "b"})
        cluster.wait_for(predicate=lambda view: view.members[0].metadata)
        with green.Timeout(0.1, False):
            cluster.wait_for(2)


def discover():
    """Providers use threads, sockets and processes, and leave no file open."""

    async def own():
        return await asyncio.to_thread(lambda: [first.endpoint])

    with blocking.Cluster(ANY) as first:
        name, counts = f"localhost:{first.endpoint.port}", []
        for seeds in [own, [name], discovery.command(["echo", name])] * 4:
            with blocking.Cluster(
                ANY, seeds=seeds, bootstrap_expect=1, state=f"{len(counts)}.state"
            ) as second:
                assert second.view.size == 2
                second.leave()
            counts.append(count_files())
        assert min(counts[-3:]) <= max(counts[:3]) + 4, counts


def list_pods():
    import_module("rapid._member.seeding.kubernetes.api").TIMEOUT = 60
    pods, answers = discovery.kubernetes("app=shop", 7400, service_account=os.environ["HOME"]), []

    async def seeds():
        while len(answers) < 3:
            answers.extend(await asyncio.gather(pods(), return_exceptions=True))
        return [cluster.endpoint]

    with (cluster := blocking.Cluster(ANY, seeds=seeds, bootstrap_expect=1)):
        assert all("127.0.0.1" in str(one) and not isinstance(one, Exception) for one in answers), answers


def share_sockets():
    """The application's functions can wait on its sockets, which belong to one hub."""
    done = {name: threading.Event() for name in ("watch", "job", "log", "check")}
    pairs = {name: socket.socketpair() for name in done}

    def use(name):
        pairs[name][0].settimeout(0.01)
        with suppress(TimeoutError):
            pairs[name][0].recv(1)
        done[name].set()
        return True

    handler = logging.Handler()
    handler.emit = lambda _: use("log")
    logging.basicConfig(level=logging.INFO, handlers=[handler])
    with (
        create_member(self_check=lambda: use("check")) as cluster,
        blocking.schedule(cluster, lambda *_: use("job"), every=2, name="job"),
    ):
        done["job"].wait()  # without a timeout, so that the hub has nothing else to wait for
        cluster.watch(joined=lambda _: use("watch"))
        assert all(one.wait(45) for one in done.values())


def keep_socket():
    """A connection outlives the thread that has opened it, as in a pool."""
    pool = []

    def connect():
        pool.extend(socket.socketpair())
        time.sleep(0.001)

    async def seeds():
        await asyncio.to_thread(connect)
        return [cluster.endpoint]

    with (cluster := blocking.Cluster(ANY, seeds=seeds, bootstrap_expect=1)):
        pool[0].sendall(b"a")
        assert pool[1].recv(1) == b"a"
    for one in pool:
        one.close()


def use_hubs():
    """Threads that load the first hub at once deadlock, and each hub must go with its thread."""

    def start(*arguments):
        assert count_hubs() >= 1
        start_new_thread(*arguments)

    def count_hubs():
        gc.collect()
        return sum(isinstance(one, green.hub.Hub) for one in gc.get_objects())

    start_new_thread, originals.thread.start_new_thread = originals.thread.start_new_thread, start
    for _ in range(3):
        threads.start_thread(lambda: socket.getaddrinfo("localhost", 1), "look-up").join()
    with green.Timeout(20):
        while count_hubs() > 1:
            time.sleep(0.1)


def compute():
    """The protocol goes on while a greenlet never yields."""
    sleep = import_module("gevent.monkey").get_original("time", "sleep")
    with create_member() as cluster:
        print("ready")
        while cluster.view.size < 3:
            sleep(0.01)


def work_until_sigterm(member=None):
    def run(token, stop):
        print("ready")
        stop.wait()
        print("stopped")

    with member or create_member() as cluster, blocking.singleton(cluster, run, name=""):
        list(cluster.views())


def leave_in_handler():
    cluster = create_member()
    signal.signal(signal.SIGTERM, lambda *_: cluster.leave())
    work_until_sigterm(cluster)


def exit_during_look_up():
    """The interpreter would stop the provider's thread inside its hub."""

    def look_up():
        while cluster.status.state != "closed":
            time.sleep(0.001)
        time.sleep(0.3)
        print("ended")

    async def seeds():
        asyncio.get_running_loop().run_in_executor(None, look_up)
        return [cluster.endpoint]

    with (cluster := blocking.Cluster(ANY, seeds=seeds, bootstrap_expect=1)):
        pass


def refuse():
    try:
        create_member().start()
    except rapid.StateError as error:
        print(error)


globals()[CASE]()
