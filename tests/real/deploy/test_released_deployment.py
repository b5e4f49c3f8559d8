"""The unchanged manifests and programs of 0.4.0 and 0.5.0, with this library; run by `make kubernetes`."""

import pytest

from scripts.releases import COMMITS
from scripts.uv import unpack

from .kubernetes import container, installation
from .test_deployment import Deployment
from .test_web_service import WebService

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(600)]


def test_the_manifest_of_0_4_0_starts_and_scales_behind_a_cache_of_30_s(tmp_path, monkeypatch):
    released = unpack(COMMITS["0.4.0"], tmp_path / "release") / "deploy" / "kubernetes"
    monkeypatch.setattr(container, "COPIED", [(released / "replica.py", "/opt/example/replica.py")])

    class Released(Deployment):
        def read_manifest(self):
            return (released / "deployment.yaml").read_text()

    with installation.install(Released, tmp_path) as shop:
        first = shop.scale(1)
        seconds = max(term.begin for term in shop.terms()) - shop.node.workers[0].started_at
        print(f"\nall shards ran {seconds:.1f} s after the container's start")
        assert first == shop.scale(5) == shop.scale(2)
        assert shop.problems() == []


def test_the_manifest_of_0_5_0_starts_and_scales_with_its_role(tmp_path, monkeypatch):
    released = unpack("c6afac46", tmp_path / "release") / "deploy" / "kubernetes"
    monkeypatch.setattr(container, "COPIED", [(released / "web.py", "/opt/example/web.py")])

    class Released(WebService):
        def read_manifest(self):
            return (released / "deployment.yaml").read_text()

    with installation.install(Released, tmp_path) as shop:
        assert shop.scale(1) == shop.scale(3)
        assert shop.problems() == []
