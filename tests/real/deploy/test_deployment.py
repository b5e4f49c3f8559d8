"""The Deployment with DNS as its witness, behind a cache of 30 s; run by `make kubernetes`.

Its program has no handler for SIGTERM, and is PID 1. Nobody but the platform acts on the cluster.
"""

import json
import time
from math import inf

import pytest

from rapid._member.runtime.leave_budget import NOT_LEFT

from .kubernetes.installation import SHARDS, WORKLOADS, Installation, install, is_rolled_out
from .kubernetes.terms import overlaps
from .processes import wait_until

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(600)]

BROKEN = (
    "import asyncio, sys; sys.path.append('/opt/example'); import replica; "
    "replica.SHARDS = None; asyncio.run(replica.main())"
)
"""A release that joins, and then raises."""


class Deployment(Installation):
    manifest = "deployment-dns.yaml"

    def read_manifest(self):
        # all pods share one cache here, so the default wait is enough
        return super().read_manifest().replace('value: "185"', 'value: "14"')

    def scale(self, replicas):
        """Scale, wait until the replicas share the shards, and return their cluster id."""
        self.kubectl("scale", "deployment/shop", f"--replicas={replicas}")
        wait_until(lambda: self._is_settled(replicas), self.describe)
        assert not overlaps(self.terms()), self.describe()
        return self.read(next(iter(self.pods().values())), "view")[-1]["cluster_id"]

    def read(self, worker, event):
        lines = worker.log.read_text().split("\n")[:-1] if worker.log.exists() else []
        found = (json.loads(line) for line in lines if line.startswith('{"t"'))
        return [one for one in found if one["event"] == event]

    def is_working(self):
        return len({term.shard for term in self.terms() if term.end == inf}) == SHARDS

    def _find_ends(self, worker):
        return [*worker.exits, *worker.signalled_at]  # SIGTERM halts the program while its member leaves

    def _is_settled(self, members):
        self.node.raise_errors()
        views = [(self.read(worker, "view") or [{}])[-1] for worker in self.pods().values()]
        agreed = {(view.get("cluster_id"), view.get("version"), view.get("size")) for view in views}
        is_whole = len(views) == members and [size for *_, size in agreed] == [members]
        return (
            is_whole
            and self.is_working()
            and all(map(is_rolled_out, self.api.items(f"{WORKLOADS}/deployments")))
        )


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    with install(Deployment, tmp_path_factory.mktemp("deployment")) as installation:
        yield installation


def test_3_then_1_then_10_then_3_replicas_keep_their_cluster(shop):
    assert shop.scale(3) == shop.scale(1) == shop.scale(10) == shop.scale(3)
    assert shop.problems() == []


def test_a_failed_rollout_beside_one_replica(shop):
    before = shop.scale(1)
    (healthy,) = shop.pods().values()
    containers = [{"name": "shop", "command": ["python", "-c", BROKEN]}]
    patch = {"spec": {"template": {"spec": {"containers": containers}}}}
    shop.kubectl("patch", "deployment/shop", f"--patch={json.dumps(patch)}")
    wait_until(lambda: any(worker.exits for worker in shop.pods().values()), shop.describe)
    # the broken pod holds half of the votes, so the cluster ends if it cannot leave
    (broken,) = (worker for worker in shop.pods().values() if worker is not healthy)
    assert NOT_LEFT not in broken.log.read_text(), (
        "the healthy pod was silent for exit_timeout; is CPU short?"
    )
    assert shop.read(healthy, "view")[-2]["size"] == 2, "the broken pod has joined"
    shop.kubectl("rollout", "undo", "deployment/shop")
    assert shop.scale(1) == before
    assert list(shop.pods().values()) == [healthy]


def test_the_loss_of_one_host_of_two(shop):
    before = shop.scale(2)
    survivor, lost = shop.pods().values()
    lost.lose_host()
    wait_until(lambda: not any(term.end == inf for term in shop.terms()), shop.describe)
    lost.mark_unready()
    dropped_at = time.time()
    wait_until(shop.is_working, shop.describe)
    print(f"work resumed {max(term.begin for term in shop.terms()) - dropped_at:.1f} s after the drop")
    assert [one["without"] for one in shop.read(survivor, "recovered")] == [[f"{lost.address}:7400"]]
    shop.kubectl("delete", "pod", lost.name, "--force", "--grace-period=0")
    assert shop.scale(2) != before
