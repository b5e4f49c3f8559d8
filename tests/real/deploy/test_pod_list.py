"""``discovery.kubernetes`` against the real API server, with pods that do not run."""

import asyncio
from contextlib import closing

import pytest
import yaml

from rapid import discovery
from rapid._member.seeding.kubernetes import api as client
from rapid._tools.bench.namespaces import Namespace

from .kubernetes.control_plane import NODE_ADDRESS, PODS, PORT, control_plane
from .kubernetes.installation import MANIFESTS
from .kubernetes.pod_network import PodNetwork
from .processes import wait_until

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(600)]

RESOURCES = {one["kind"]: one for one in yaml.safe_load_all((MANIFESTS / "deployment.yaml").read_bytes())}


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    directory = tmp_path_factory.mktemp("list")
    with closing(Namespace()) as namespace, namespace.entered():
        PodNetwork()
        with control_plane(directory / "control-plane") as api:
            rights = [RESOURCES[kind] for kind in ("ServiceAccount", "Role", "RoleBinding")]
            (directory / "rights.yaml").write_text(yaml.safe_dump_all(rights))
            api.kubectl("apply", "-f", str(directory / "rights.yaml"))
            yield api


@pytest.fixture
def provider(api, tmp_path, monkeypatch):
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", NODE_ADDRESS)
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(PORT))
    monkeypatch.setattr(client, "TIMEOUT", 60)
    (tmp_path / "namespace").write_text("default")
    (tmp_path / "ca.crt").write_text(api.certificate.read_text())
    (tmp_path / "token").write_text(api.kubectl("create", "token", "shop"))
    return discovery.kubernetes("app in (shop, other),!absent", "rapid", service_account=tmp_path)


def grow(api, size):
    spec = RESOURCES["Deployment"]["spec"]["template"]["spec"]
    for number in range(len(api.items(PODS)), size):
        api.request(
            "POST", PODS, {"metadata": {"name": f"p{number}", "labels": {"app": "shop"}}, "spec": spec}
        )
        api.request("PATCH", f"{PODS}/p{number}/status", {"status": {"podIP": f"10.244.1.{number}"}})
    return len(api.items(PODS))


@pytest.mark.parametrize("size", [10, 100])
def test_all_pods_are_listed_in_one_page_or_many(api, provider, monkeypatch, size):
    size = grow(api, size)
    assert len(asyncio.run(provider())) == size
    monkeypatch.setattr(client, "PAGE", 3)
    assert len(asyncio.run(provider())) == size


def test_the_server_leaves_out_finished_pods(api, provider):
    size = grow(api, 3)
    for name, phase in (("p0", "Failed"), ("p1", "Succeeded")):
        api.request("PATCH", f"{PODS}/{name}/status", {"status": {"phase": phase}})
    assert len(provider.provide._reader.read("app=shop", 60).items) == size - 2
    for pod in api.items(PODS):
        api.request("DELETE", f"{PODS}/{pod['metadata']['name']}")


def test_a_rejected_token_is_read_anew(api, provider, tmp_path):
    size = grow(api, 1)

    def is_rejected():
        try:
            asyncio.run(provider())
        except OSError as error:
            return "401" in str(error)
        return False

    assert not is_rejected()
    api.kubectl("delete", "serviceaccount", "shop")
    api.kubectl("create", "serviceaccount", "shop")
    wait_until(is_rejected, lambda: "the token of the deleted account still works")
    (tmp_path / "token").write_text(api.kubectl("create", "token", "shop"))
    assert len(asyncio.run(provider())) == size
