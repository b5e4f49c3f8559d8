"""The web service of deployment.yaml under HTTP load and real controllers; run by `make kubernetes`.

The scenarios share one installation. With ``--capture=no`` they print the time of each recovery.
"""

import json
import re
import secrets
import time
from math import inf

import pytest

from .kubernetes.control_plane import PODS
from .kubernetes.installation import SHARDS, WORKLOADS, Installation, install, is_rolled_out
from .kubernetes.load import Load
from .kubernetes.terms import overlaps
from .processes import wait_until

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(600)]

CRASHING = """
import os, sys, threading, uvicorn
sys.path.append('/opt/example')
import web
ready = web.health.ready
def doom(cluster):
    threading.Timer(5, os._exit, [1]).start()
    return ready(cluster)
web.health.ready = doom
uvicorn.run(web.app, host='', access_log=False)
"""
"""A release that joins, reports ready, and crashes five seconds later."""


class WebService(Installation):
    manifest = "deployment.yaml"

    def scale(self, replicas, workers=1):
        """Scale, wait until the replicas share the shards, and return their cluster id."""
        self.kubectl("scale", "deployment/shop", f"--replicas={replicas}")
        found = set()

        def is_settled():
            self.node.raise_errors()
            answers = [worker.health for worker in self.pods().values()]
            found.clear()
            found.update((one.get("cluster_id"), one.get("size"), one.get("work_blocked")) for one in answers)
            is_agreed = [one[1:] for one in found] == [(replicas * workers, None)]
            is_current = all(map(is_rolled_out, self.api.items(f"{WORKLOADS}/deployments")))
            return len(answers) == replicas and is_agreed and is_current and self.count_shards() == SHARDS

        self.wait(is_settled)
        return found.pop()[0]

    def release(self, **container):
        patch = {"spec": {"template": {"spec": {"containers": [{"name": "shop", **container}]}}}}
        self.kubectl("patch", "deployment/shop", f"--patch={json.dumps(patch)}")

    def pause_rollouts(self, seconds):
        patch = {"spec": {"minReadySeconds": seconds}}
        self.kubectl("patch", "deployment/shop", f"--patch={json.dumps(patch)}")

    def count_shards(self):
        return len({term.shard for term in self.terms() if term.end == inf})

    def wait(self, condition):
        wait_until(condition, self.describe)

    def report_work(self, since, event):
        print(f"\nall shards ran {max(term.begin for term in self.terms()) - since:.1f} s after {event}")


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    with install(WebService, tmp_path_factory.mktemp("web")) as installation:
        installation.shipped = installation.api.request("GET", f"{WORKLOADS}/deployments/shop")["spec"]
        installation.pause_rollouts(0)  # it only delays the rollout of a release that works
        installation.scale(installation.shipped["replicas"])
        yield installation


@pytest.fixture
def shop(installed):
    """The service under load. Only requests to the addresses in ``faulty`` may fail."""
    installed.faulty = set()
    with Load(installed.node).running() as load:
        yield installed
        installed.wait(lambda: load.served)
    print(f"\n{load.served} requests served, {len(load.lost)} lost")
    assert [one for one in load.lost if one[0] not in installed.faulty] == []
    assert not overlaps(installed.terms())


def test_first_start(shop):
    assert shop.problems() == []
    shop.report_work(shop.node.workers[0].started_at, "the container's start")
    pod, *_ = shop.pods().values()
    as_port_forward = "import socket; socket.create_connection(('127.0.0.1', 8000))"
    assert pod.execute("python", "-c", as_port_forward) == 0


def test_a_release_that_crashes_leaves_the_old_pods_their_quorum(shop):
    replicas = shop.shipped["replicas"]
    before, healthy = shop.scale(replicas), shop.pods()
    running = {term for term in shop.terms() if term.end == inf}
    shop.pause_rollouts(shop.shipped["minReadySeconds"])
    shop.release(command=["python", "-c", CRASHING])
    shop.wait(lambda: len(shop.pods()) > replicas)
    (broken,) = (worker for name, worker in shop.pods().items() if name not in healthy)
    shop.faulty.add(broken.address)
    shop.wait(lambda: len(broken.exits) >= 2)
    assert broken.cluster_ids == {before}, "the broken pod has joined"
    assert set(shop.pods()) == {*healthy, broken.name}
    shop.kubectl("rollout", "undo", "deployment/shop")
    shop.pause_rollouts(0)
    assert shop.scale(replicas) == before
    assert shop.pods() == healthy
    assert running & set(shop.terms()), "even the shards that stayed on the old pods have stopped"


def test_1_then_5_then_2_replicas_keep_their_cluster(shop):
    problems = shop.problems()
    assert shop.scale(1) == shop.scale(5) == shop.scale(2)
    assert shop.problems() == problems
    oldest = min(shop.pods().values(), key=lambda worker: worker.started_at)
    verbs = shop.api.list_requests_of(oldest.address)
    rate = len(verbs) / (time.time() - oldest.started_at)
    print(f"\n{rate:.2f} requests a second from one member")
    assert set(verbs) == {"list"}
    assert rate < 1.2 + 20 / (time.time() - oldest.started_at)  # a new cluster also searches for siblings


@pytest.mark.parametrize("variable", ["SELECTOR", "RAPID_SECRET", "RAPID_CLUSTER_NAME"])
def test_a_release_that_cannot_join_stalls(shop, variable):
    before, healthy, terms = shop.scale(2), shop.pods(), shop.terms()
    shop.release(env=[{"name": variable, "value": secrets.token_hex(24), "valueFrom": None}])
    shop.wait(lambda: len(shop.pods()) == 3)
    (broken,) = (worker for name, worker in shop.pods().items() if name not in healthy)
    assert broken.address == min(shop.addresses()), "as the first seed it could found a cluster"
    shop.wait(lambda: broken.exits or broken.health)
    assert "JoinError" in broken.log.read_text()
    assert not broken.cluster_ids
    shop.kubectl("rollout", "undo", "deployment/shop")
    assert shop.scale(2) == before
    assert shop.pods() == healthy
    assert {term.pod for term in shop.terms()} == {term.pod for term in terms}


def test_a_selector_that_differs_between_releases_gives_no_second_owner(shop):
    """A label such as ``version`` is refused at once. This one gives no such hint."""

    def release(version, pause):
        labels = {"app.kubernetes.io/name": "shop", "track": version}
        selector = ",".join(f"{key}={value}" for key, value in labels.items())
        container = {"name": "shop", "env": [{"name": "SELECTOR", "value": selector}]}
        template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
        patch = {"spec": {"minReadySeconds": pause, "template": template}}
        shop.kubectl("patch", "deployment/shop", f"--patch={json.dumps(patch)}")

    shop.scale(1)
    release("1", 0)
    shop.scale(1)
    # until it has ended, the pod whose selector covers all releases could lead the next one into its cluster
    shop.wait(lambda: len(shop.api.items(PODS)) == 1)
    before, old = shop.scale(1), shop.pods()
    release("2", 30)  # the old pod stays for longer than a new cluster waits
    shop.wait(lambda: len(shop.pods()) == 2)
    (new,) = (worker for name, worker in shop.pods().items() if name not in old)
    shop.wait(lambda: new.log.exists() and "another cluster of this name" in new.log.read_text())
    assert "select the pods of all releases" in new.log.read_text()
    assert shop.scale(1) != before
    shop.pause_rollouts(0)
    shop.release(env=[{"name": "SELECTOR", "value": "app.kubernetes.io/name=shop"}])
    shop.scale(1)


def test_a_rollout_to_two_workers_in_each_pod_and_back(shop):
    before, addresses, problems = shop.scale(2), shop.addresses(), shop.problems()
    shop.release(
        env=[{"name": "WEB_CONCURRENCY", "value": "2"}], ports=[{"name": "rapid-2", "containerPort": 7401}]
    )
    assert shop.scale(2, workers=2) == before
    assert not shop.addresses() & addresses
    shop.kubectl("rollout", "undo", "deployment/shop")
    assert shop.scale(2) == before
    assert shop.problems() == problems


def test_rapid_run_uses_the_same_witness(shop):
    shop.scale(2)
    _, pod = sorted(shop.pods().values(), key=lambda worker: worker.address)  # the first seed refuses
    options = "--name=job", "--seed-kubernetes", "app.kubernetes.io/name=shop", "--witness"
    assert (
        pod.execute("rapid", "run", f"--listen={pod.address}:7410", *options, "--", "sh", "-c", "exit 7") == 7
    )


def test_a_frozen_pod_is_restarted(shop):
    shop.scale(2)
    frozen, _ = shop.pods().values()
    shop.faulty.add(frozen.address)
    frozen.freeze()
    shop.wait(lambda: frozen.exits)
    assert "the livenessProbe failed" in frozen.problems
    shop.scale(2)
    shop.report_work(frozen.frozen_at[0], "the freeze")


def await_endpoint_controller(shop):
    """After an outage, that controller updates a slice only once until its cache has caught up."""

    def list_marks():
        return {one["metadata"]["labels"].get("mark") for one in shop.node.slices}

    for mark in "ab":
        shop.kubectl("label", "--overwrite", "service/shop", f"mark={mark}")
        shop.wait(lambda mark=mark: mark in list_marks())


def test_a_restart_of_the_api_server_pauses_only_exclusive_work(shop):
    before, problems = shop.scale(2), shop.problems()
    with shop.api.stopped():
        shop.wait(lambda: shop.count_shards() == 0)
    returned_at = time.time()
    assert shop.scale(2) == before
    assert shop.problems() == problems
    shop.report_work(returned_at, "the API server's return")
    await_endpoint_controller(shop)


def test_a_pod_that_the_node_controller_has_marked_unready_works_again(shop):
    before = shop.scale(2)
    name = next(iter(shop.pods()))
    conditions = [{"type": "Ready", "status": "False"}, {"type": "ContainersReady", "status": "True"}]
    shop.api.request("PATCH", f"{PODS}/{name}/status", {"status": {"conditions": conditions}})
    shop.wait(
        lambda: shop.api.request("GET", f"{PODS}/{name}")["status"]["conditions"][0]["status"] == "True"
    )
    assert shop.scale(2) == before


@pytest.mark.timeout(900)
@pytest.mark.parametrize("seconds", [20, pytest.param(300, marks=pytest.mark.verify)])
def test_a_long_wait_keeps_work_running_without_the_api_server(shop, seconds):
    before = shop.scale(2)
    shop.release(env=[{"name": "RAPID_WITNESS_WAIT", "value": "12m"}])
    assert shop.scale(2) == before
    terms, problems = shop.terms(), shop.problems()
    with shop.api.stopped():
        time.sleep(seconds)
    time.sleep(seconds / 10)  # the node controller may now mark the pods as lost, until they report again
    assert shop.scale(2) == before
    assert shop.terms() == terms, "no shard has stopped or moved"
    await_endpoint_controller(shop)
    shop.kubectl("rollout", "undo", "deployment/shop")
    assert shop.scale(2) == before
    assert shop.problems() == problems


def test_the_printed_role_replaces_a_missing_one(shop):
    before = shop.scale(2)
    log = next(iter(shop.pods().values())).log
    earlier = len(log.read_text())

    def find_commands():
        return re.search(r"`kubectl (.*?); kubectl (.*?)`", log.read_text()[earlier:])

    shop.kubectl("delete", "role/shop", "rolebinding/shop")
    shop.wait(lambda: find_commands() and shop.count_shards() == 0)
    for command in find_commands().groups():
        shop.kubectl(*command.split())
    assert shop.scale(2) == before


def test_the_loss_of_one_host_of_two(shop):
    shop.scale(1)  # the next pod goes to the other host
    before = shop.scale(2)
    survivor, lost = shop.pods().values()
    shop.faulty.add(lost.address)
    lost_at = time.time()
    shop.node.lose(lost.host)
    shop.wait(lambda: shop.count_shards() == 0)
    shop.wait(lambda: shop.count_shards() == SHARDS)
    shop.report_work(lost_at, "the loss")
    assert shop.scale(2) != before
    assert survivor in shop.pods().values()
