"""Runs programs under each neighbour. `python -m tests.real.neighbours` prepares and starts these tests."""

import json
import os
import re
import signal
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from http.client import HTTPConnection
from itertools import count

import pytest

from rapid import ViewChange, blocking
from tests.repo.docs.blocks import python
from tests.support.processes import ROOT, Programs
from tests.support.waiting import WITHIN, wait_until

from .catalogue import NEIGHBOURS, PROGRAMS, make_variables
from .collector import collecting

CALLS = 500
USERS, SOCKETS = 300, 12
UPGRADE = {"connection": "upgrade", "upgrade": "websocket", "sec-websocket-version": "13"}
UPGRADE["sec-websocket-key"] = "A" * 22 + "=="
CLOSED_WITH_1011 = b"\x88\x02\x03\xf3"
FIRST_PORT = 17400 + 4 * int(os.environ.get("PYTEST_XDIST_WORKER", "0").removeprefix("gw"))
"""Below the ephemeral ports, one of which an exporter could take while a process starts."""
OF_THE_SERVICE = re.compile(
    r"^GET|fastapi\.|starlette\.|:ShardMiddleware$|:serve$|tenants|own_grpc|growth|objects|planted|shop\.Echo"
)
"""Matches the spans of the service's requests and of its own gRPC."""
OWN_ERRORS = re.compile(r"planted|^fastapi\.endpoint|_RequestCallError")
"""The planted error, FastAPI's span for it, and the stop of the service's own gRPC server."""

pytestmark = [
    pytest.mark.parametrize("when", ["first", "last"]),
    pytest.mark.parametrize("name", [one for one in os.environ["NEIGHBOURS"].split() if one in NEIGHBOURS]),
    pytest.mark.timeout(300),
]


@pytest.fixture
def collector(tmp_path):
    with collecting(tmp_path) as collector:
        yield collector


@pytest.fixture
def start(name, when, collector, tmp_path):
    """Starts a program under the neighbour, and waits for its first line."""
    neighbour = NEIGHBOURS[name]
    variables = make_variables(name, tmp_path) | {"NEIGHBOUR": name}
    variables |= {key: value.format(**collector.addresses) for key, value in neighbour.variables.items()}
    launcher = (when == "first" and neighbour.launcher.split()) or ["python", PROGRAMS / "launch.py", when]

    def start(*arguments, **more):
        program = programs.start(*launcher, *arguments, env=variables | more)
        wait_until(
            lambda: "\n" in program.output or program.poll() is not None, programs.describe, every=0.05
        )
        assert program.poll() is None, program.log
        return program

    with closing(Programs(tmp_path)) as programs:
        yield start
        print([program.poll() for program in programs], programs.describe(), file=sys.stderr)


@contextmanager
def cluster_of(start, program):
    """Yield three processes, and a function that signals one and returns whether its member has left."""
    seed, own, *others = (f"127.0.0.1:{FIRST_PORT + offset}" for offset in range(4))
    endpoints = {start(program, seed): seed} | {start(program, other, seed): other for other in others}

    def leaves_at(process, number):
        process.send_signal(number)
        (removal,) = next(one.removed for one in changes if isinstance(one, ViewChange) and one.removed)
        assert str(removal.endpoint) == endpoints[process]
        process.wait(WITHIN)
        return removal.left

    with blocking.Cluster(own, seeds=[seed]) as observer:
        changes = observer.changes(WITHIN)
        assert observer.view.size == 4
        yield *endpoints, leaves_at


def get(process, path, status=200):
    with closing(HTTPConnection("127.0.0.1", int(process.output.split()[0]), timeout=120)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        assert response.status == status, process.log
        return json.load(response) if status == 200 else None


def reach_owners(entry, *others):
    """Ask one process for new tenants until it and each of the others has answered."""
    wanted = {process.pid for process in (entry, *others)}
    tenants = count()
    wait_until(lambda: wanted.discard(get(entry, f"/tenants/{next(tenants)}")) or not wanted, every=0.05)


def status_at_sigterm(name):
    return 0 if NEIGHBOURS[name].exits_at_sigterm else -signal.SIGTERM


def test_the_program_of_the_readme(name, start, collector, tmp_path):
    (tmp_path / "watch.py").write_text(python(ROOT / "README.md")[0].code)
    with cluster_of(start, "watch.py") as (seed, killed, terminated, leaves_at):
        assert not leaves_at(killed, signal.SIGKILL)
        assert leaves_at(terminated, signal.SIGTERM)
        assert terminated.returncode == status_at_sigterm(name)
        wait_until(lambda: "view 6:" in seed.output, lambda: seed.output)
        assert leaves_at(seed, signal.SIGINT)  # an ordinary exit, at which exporters send the rest
    for process in (seed, killed, terminated):
        assert "Traceback" not in process.log, process.log
    assert (collector.spans, collector.errors) == ([], [])


def test_a_sharded_service(name, start, collector, capsys):
    with cluster_of(start, PROGRAMS / "service.py") as (seed, killed, terminated, leaves_at):
        reach_owners(seed, killed, terminated)
        assert get(seed, "/own_grpc") == "hello"
        assert not leaves_at(killed, signal.SIGKILL)
        growth = Counter(get(seed, f"/growth?calls={CALLS}"))
        reach_owners(seed, terminated)
        assert leaves_at(terminated, signal.SIGTERM)
        assert terminated.returncode == status_at_sigterm(name)
        reach_owners(seed)
        for process in (seed, killed) if NEIGHBOURS[name].exits_at_sigterm else (seed, killed, terminated):
            assert "Traceback" not in process.log, process.log
        get(seed, "/planted", 500)
        if NEIGHBOURS[name].traces:
            wait_until(lambda: "planted" in str(collector.errors), "the planted error must arrive")
        assert leaves_at(seed, signal.SIGINT)

    foreign = Counter(span for span in collector.spans if not OF_THE_SERVICE.search(span))
    with capsys.disabled():
        print(f"{len(collector.spans)} spans, {foreign.total()} not of the service ", end="")
    assert not foreign, foreign
    # a leak is at least one object of a type for each call; asyncio keeps up to 100 cancelled timers
    if not NEIGHBOURS[name].keeps_samples:
        assert max(growth.values(), default=0) < 0.8 * CALLS, growth.most_common(5)
    assert [error for error in collector.errors if not OWN_ERRORS.search(error)] == []
    for method in NEIGHBOURS[name].traces:
        assert any(method in span for span in collector.spans), set(collector.spans)


@pytest.mark.parametrize("framework", ["starlette", "fastapi"])
def test_a_wrapped_service_starts_and_fails_only_where_it_reads_the_user(start, framework):
    with cluster_of(partial(start, FRAMEWORK=framework), PROGRAMS / "wrapped.py") as (*replicas, _):
        reach_owners(*replicas)
        assert [get(replica, "/tenants/acme/user") for replica in replicas] == ["StateError"] * 3


def fail_as(user, process):
    """Send a request or a WebSocket whose endpoint raises, in a trace that has the user's number."""
    port, trace = int(process.output.split()[0]), f"{user:032x}"
    headers = {"traceparent": f"00-{trace}-{'1' * 16}-01", "sentry-trace": f"{trace}-{'1' * 16}-1"}
    with closing(HTTPConnection("127.0.0.1", port, timeout=120)) as connection:
        if user > USERS:
            connection.request("GET", f"/tenants/{user}/feed", headers=headers | UPGRADE)
            answer = b""
            while not answer.endswith(CLOSED_WITH_1011):
                answer += connection.sock.recv(4096) or pytest.fail(repr(answer))
        else:
            headers["content-type"] = "application/json"
            connection.request("POST", f"/tenants/{user}/orders", json.dumps({"of": user}), headers)
            assert connection.getresponse().status == 500


def test_each_error_is_reported_once_with_its_own_user(name, when, start, collector):
    if when == "last" or not NEIGHBOURS[name].follows_requests:
        pytest.skip("only Sentry and OpenTelemetry follow a request, if they are set up before the routes")
    users = range(1, USERS + SOCKETS + 1)
    # the tracebacks keep each event loop busy for seconds
    with cluster_of(partial(start, LEASE="10s"), PROGRAMS / "service.py") as (*replicas, _):
        reach_owners(*replicas)
        with ThreadPoolExecutor(len(users)) as pool:
            for wave in (users[:USERS], users[USERS:]):
                list(pool.map(lambda user: fail_as(user, replicas[user % 3]), wave))
        wait_until(lambda: len(collector.reports) >= len(users), lambda: len(collector.reports))
        for replica in replicas:
            replica.send_signal(signal.SIGINT)  # the exporter sends the rest
        for replica in replicas:
            replica.wait(WITHIN)

    reports = sorted(collector.reports, key=lambda one: int(one.message.split()[2]))
    if name == "opentelemetry":  # it records the exception of any WebSocket twice, on the same span
        reports[USERS:] = dict.fromkeys(reports[USERS:])
    assert [int(one.message.split()[2]) for one in reports] == list(users)
    log, routes = "".join(replica.log for replica in replicas), set()
    for user, report in zip(users, reports, strict=True):
        assert (report.user, int(report.trace, 16)) == (str(user), user), report
        assert report.name.endswith("/tenants/{tenant}/" + ("feed" if user > USERS else "orders")), report
        assert report.body == ({"of": user} if name == "sentry" and user <= USERS else None), report
        assert log.count(f"RuntimeError: {report.message}\n") == 1, report
        routes.add((user % 3, report.message.split()[-1]))
    assert len(routes) == 9, "each replica has served its own requests, and those of both others"


def test_calls_and_messages_do_not_share_a_user(name, when, start, collector):
    if (name, when) != ("sentry", "first"):
        pytest.skip("only Sentry keeps its user outside of the context, unless AsyncioIntegration copies it")
    get(start(PROGRAMS / "service.py", f"127.0.0.1:{FIRST_PORT}"), "/handlers")
    wait_until(lambda: len(collector.reports) == 3, lambda: collector.reports)
    assert [report.user for report in collector.reports] == [None] * 3
