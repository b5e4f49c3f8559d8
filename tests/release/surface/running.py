"""The parts of the surface that running members show: routes, JSON keys and metrics."""

import contextlib
import functools
import io
import json
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from unittest import mock

import rapid
from rapid import cli

DATA = {"metadata", "counts", "faults", "observers", "subjects", "/placement .members"}
DATA |= {"rapid status .members[].status.counters"}
"""Objects whose keys are data."""
GETS = "/ /members /view /views /alerts /why /events /counters /metrics /livez /readyz /placement"
PLACEMENT = Path(__file__).parents[1] / "recorded" / "0.1.0" / "placement.sqlite"


def keys(source, value, path=""):
    """Return the path of each key in a JSON value, with the type of the value unless that is null."""
    found = set()
    if isinstance(value, dict) and path.rpartition(".")[2] not in DATA and f"{source} {path}" not in DATA:
        for name, inner in value.items():
            key = "ENDPOINT" if name.startswith("127.0.0.1:") else name
            found |= {f"{source} {path}.{key}"} | keys(source, inner, f"{path}.{key}")
    elif isinstance(value, list):
        for inner in value:
            found |= keys(source, inner, f"{path}[]")
    if value is not None and path:
        kind = "number" if type(value) in (int, float) else type(value).__name__
        found.add(f"{source} {path}: {kind}")
    return found


def command(*arguments):
    """Run a command in this process and return its JSON output."""
    with contextlib.redirect_stdout(io.StringIO()) as output:
        status = cli.main([*arguments, "--json"])
    assert status == 0, arguments
    return json.loads(output.getvalue())


@functools.cache
def agent():
    """Return the routes and the JSON keys of an agent that sees a member join, update and be killed."""
    found = set()
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        placement = Path(folder, "placement.sqlite")
        placement.write_bytes(PLACEMENT.read_bytes())
        first = stack.enter_context(_Agent("--admin", "127.0.0.1:0", "--placement", str(placement)))
        started = first.until(lambda line: line["event"] == "admin")
        admin = started["url"].removeprefix("http://").rstrip("/")
        seed = first.until(lambda line: line["event"] == "view")["joined"][0]
        others = [stack.enter_context(_Agent("--seed", seed)) for _ in range(2)]
        first.until(lambda line: line.get("size") == 3)
        found |= keys("rapid update", command("update", "--admin", admin, "--metadata", "role=a"))
        others[0].process.kill()
        (victim,) = first.until(lambda line: line.get("removed"))["removed"]
        found |= keys("rapid why", command("why", victim, "--admin", admin))
        found |= keys("rapid members", command("members", "--admin", admin))
        found |= _routes(admin, victim)
        with _working_member(seed) as worker:
            first.until(lambda line: line.get("version", 0) >= worker.view.version)
            found |= keys("rapid members", command("members", "--admin", admin))
            found |= _routes(admin, victim, gets="/members /view /work /targets")
        found |= keys("rapid leave", command("leave", "--admin", admin))
        first.until(lambda line: line["event"] == "left")
        for line in first.lines:
            found |= keys(f"rapid agent: {line['event']}", line)
    return found | _rare_reports()


def locks_and_schedules():
    """Return the routes and the JSON keys with which an operator handles locks, schedules and seats."""
    found = set()
    with contextlib.ExitStack() as stack:
        first = stack.enter_context(_Agent("--admin", "127.0.0.1:0"))
        admin = first.until(lambda line: line["event"] == "admin")["url"].removeprefix("http://").rstrip("/")
        seed = first.until(lambda line: line["event"] == "view")["joined"][0]
        worker = stack.enter_context(_member(seed))
        locks = stack.enter_context(rapid.blocking.locks(worker))
        stack.enter_context(locks.hold("invoice"))
        found |= keys("rapid locks", command("locks", "--admin", admin))
        ticked, observed = threading.Event(), threading.Event()

        def report(*_):
            # the job still runs while the agent is asked, so that no key is null
            ticked.set()
            observed.wait(60)

        with rapid.blocking.schedule(worker, report, every=1, name="report"):
            assert ticked.wait(60)
            first.until(lambda line: line.get("version", 0) >= worker.view.version)
            found |= keys("rapid schedules", command("schedules", "--admin", admin))
            found |= _request_all(admin, [("GET", path, None) for path in ("/locks", "/schedules", "/work")])
            observed.set()
        found |= keys("rapid schedules reset", command("schedules", "reset", "report", "--admin", admin))
        posts = [
            *(("/schedules/reset", {"name": name}) for name in ("report", "unknown")),
            ("/schedules/delete", {"name": "report"}),
            ("/release-seat", {"endpoint": str(worker.endpoint)}),
        ]
        found |= _request_all(admin, [("POST", path, body) for path, body in posts])
    return found


def status_and_admin():
    """Return the JSON keys of ``rapid status``, and the routes that ``Admin`` gives a program's member."""
    from rapid.admin import Admin

    with _working_member() as cluster, Admin(cluster).serve(0) as url:
        with rapid.blocking.locks(cluster) as locks, locks.hold("invoice"):
            found = keys("rapid status", command("status", str(cluster.endpoint), "--timeout", "30"))
        paths = ("/", "/members", "/view", "/work", "/locks", "/schedules", "/metrics", "/livez", "/readyz")
        requests = [*(("GET", path, None) for path in paths), ("POST", "/update", {"metadata": {}})]
        found |= _request_all(url.removeprefix("http://").rstrip("/"), requests)
    with contextlib.redirect_stdout(io.StringIO()) as output:
        status = cli.main(["status", str(cluster.endpoint), "--json"])
    found.add(f"rapid status without an answer ends with {status}")
    return found | keys("rapid status", json.loads(output.getvalue()))


def _wait_for_stop(shard, token, stop):
    stop.wait()


@contextlib.contextmanager
def _working_member(*seeds):
    """Run a member with a block of shards that has items."""
    cluster = _member(*seeds)
    with cluster, rapid.blocking.shards(cluster, ["a"], _wait_for_stop, name="orders") as block:
        wait_until(lambda: block.running)
        yield cluster


def _routes(admin, victim, gets=GETS):
    requests = [("GET", f"{path}{f'?endpoint={victim}' * (path == '/why')}", None) for path in gets.split()]
    requests += [("POST", path, {"metadata": {"role": "b"}}) for path in ("/update", "/force-new-cluster")]
    return _request_all(admin, [*requests, ("GET", "/leave", None)])


def _request_all(admin, requests):
    found = set()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for method, target, body in requests:
        path = target.partition("?")[0]
        request = urllib.request.Request(
            f"http://{admin}{target}",
            data=body and json.dumps(body).encode(),
            headers={"Content-Type": "application/json"},
        )
        try:
            response = opener.open(request, timeout=30)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            kind = response.headers.get_content_type()
            found.add(f"{method} {path} answers {response.status} with {kind}")
            if path == "/counters":
                found |= {f"{path} .{key}" for key in json.load(response) if key.endswith("sent")}
            elif kind == "application/json":
                found |= keys(path, json.load(response))
            elif kind == "text/event-stream":
                data = next(line for line in response if line.startswith(b"data: "))
                found |= keys(path, json.loads(data.removeprefix(b"data: ")))
    return found


def _rare_reports():
    from rapid.agent.reports import as_report

    endpoint, cluster_id = rapid.Endpoint.parse("127.0.0.1:1"), "c" * 32
    with _member() as cluster:
        view = cluster.view
    found = set()
    for change in (
        rapid.ViewGap(view, 2),
        rapid.Evicted(cluster_id, 1, True),
        rapid.RejoinDelayed(1.5, "why"),
        rapid.RejoinFailed("why"),
        rapid.OtherClusterFound(endpoint, cluster_id, 2, False),
        rapid.QuorumLost(1),
        rapid.QuorumRestored(1),
        rapid.VotersDropped(cluster_id, (endpoint,)),
    ):
        report = json.loads(json.dumps(as_report(change)))
        found |= keys(f"rapid agent: {report['event']}", report)
    return found


class _Agent:
    def __init__(self, *options):
        line = ("agent", "--listen", "127.0.0.1:0", "--settings", "local", "--json", "--exit-with-stdin")
        self.process = subprocess.Popen(
            [sys.executable, "-m", "rapid", *line, *options],
            cwd=Path(rapid.__file__).parents[1],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
        )
        self.lines = []
        self._watchdog = threading.Timer(90, self.process.kill)
        self._watchdog.start()

    def until(self, condition):
        """Return the first line of output that meets the condition."""
        while not (matching := list(filter(condition, self.lines))):
            line = self.process.stdout.readline()
            assert line, f"the agent has ended after {self.lines}"
            self.lines.append(json.loads(line))
        return matching[0]

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self._watchdog.cancel()
        self.process.kill()
        self.process.__exit__(*error)


def wait_until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "the condition did not hold in time"
        time.sleep(0.01)


def _member(*seeds):
    return rapid.blocking.Cluster("127.0.0.1:0", seeds=seeds, settings=rapid.Settings.local())


def web():
    """Return the routes and the JSON keys of the FastAPI integration."""
    from fastapi import FastAPI
    from fastapi.testclient import TestClient

    from rapid.integrations.fastapi import lifespan, metrics, router

    app = FastAPI(lifespan=lifespan(lambda: rapid.Cluster("127.0.0.1:0", settings=rapid.Settings.local())))
    with mock.patch.dict("os.environ", RAPID_ADMIN_TOKEN="key"):
        app.include_router(router())
    app.include_router(metrics())
    found = set()
    with TestClient(app, headers={"Authorization": "Bearer key"}) as client:
        for path, methods in app.openapi()["paths"].items():
            for method, operation in methods.items():
                found |= {f"{path}?{each['name']}=" for each in operation.get("parameters", ())}
                response = client.request(method, path)
                found.add(f"{method.upper()} {path} answers {response.status_code}")
                if "json" in response.headers["content-type"]:
                    found |= keys(path, response.json())
    return found


def metrics():
    """Return the names, kinds and labels for Prometheus and OpenTelemetry, and the attributes of spans."""
    from rapid.counters import COUNTERS
    from rapid.integrations.opentelemetry import Instrumentation
    from rapid.integrations.prometheus import ClusterCollector, CounterCollector

    meters, tracers = mock.Mock(), mock.Mock()
    spans = tracers.get_tracer().start_span.call_args_list
    cluster = _member()
    collector = ClusterCollector(cluster)
    instrumentation = Instrumentation(cluster, meter_provider=meters, tracer_provider=tracers)
    found = set()
    shards = rapid.blocking.shards(cluster, ["a"], _wait_for_stop, name="orders")
    with cluster, contextlib.closing(instrumentation), shards:
        cluster.update(metadata={"role": "a"})
        wait_until(lambda: shards.running)
        wait_until(lambda: spans)
        families = {name.partition(":")[0] for name in COUNTERS if ":" in name}
        counted = CounterCollector({name: 1 for name in COUNTERS if name not in families})
        for family in (*collector.collect(), *counted.collect()):
            for sample in family.samples:
                labels = ",".join(f"{name}={value}" for name, value in sample.labels.items())
                labels = labels.replace(cluster.view.cluster_id, "ID")
                found.add(f"prometheus {family.type} {sample.name}{{{labels}}}")
        for kind, arguments, named in meters.get_meter().method_calls:
            name = arguments[0] if arguments else named["name"]
            found.add(f"opentelemetry {kind.rpartition('_')[2]} {name}")
            if name in ("rapid.state", "rapid.members.removed"):
                for callback in arguments[1] if len(arguments) > 1 else named["callbacks"]:
                    for observation in callback(None):
                        found |= {f"opentelemetry {name} {k}={v}" for k, v in observation.attributes.items()}
    for span in spans:
        found |= {f"span {span.args[0]} {name}" for name in span.kwargs["attributes"]}
    return found


def studies():
    """Return the JSON keys of the commands that simulate or demonstrate."""
    found = set()
    for line in (
        "simulate --seeds 0",
        "simulate conflicts --nodes 30 --repetitions 1 --jobs 1",
        "simulate spectrum --nodes 30 --clusters 1 --jobs 1",
        "simulate costs --nodes 10 --jobs 1",
        "simulate growth --nodes 10,20 --jobs 1",
        "simulate load --nodes 10 --crashed 1 --jobs 1",
        "demo --nodes 4 --kill 1 --settings local",
    ):
        found |= keys(f"rapid {line.partition(' --')[0]}", command(*line.split()))
    addresses = b"".join(b"127.0.0.1:%d\n" % port for port in range(1, 13))
    with mock.patch("sys.stdin", io.TextIOWrapper(io.BytesIO(addresses))):
        found |= keys("rapid overlay", command("overlay", "--analyse"))
    return found


KINDS: dict[str, Callable[[], set[str]]] = {
    "agent": agent,
    "fastapi": web,
    "locks and schedules": locks_and_schedules,
    "metrics": metrics,
    "status": status_and_admin,
    "studies": studies,
}
