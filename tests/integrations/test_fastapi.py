"""A member for the life of an application, served by FastAPI and by Starlette."""

import os
import pickle
import signal
from collections.abc import Iterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Annotated
from unittest import mock

import httpx2
import pytest
from fastapi import Depends, FastAPI
from fastapi.testclient import TestClient
from prometheus_client import CollectorRegistry, Counter
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.routing import Route

import rapid.testing
from rapid import Cluster, Settings, blocking
from rapid.integrations.asgi import ShardMiddleware
from rapid.integrations.fastapi import (
    CurrentCluster,
    CurrentShard,
    get_cluster,
    get_ring,
    lifespan,
    metrics,
    router,
)

from .clusters import ANY, LOCAL

BEARER = {"Authorization": "Bearer key"}


@pytest.fixture
def other() -> Iterator[blocking.Cluster]:
    """A member for the application to join."""
    with blocking.Cluster(ANY, settings=LOCAL, metadata={"role": "cache", "zone": "a"}) as cluster:
        yield cluster


def application(other: blocking.Cluster) -> FastAPI:
    def make() -> Cluster:
        return Cluster(ANY, seeds=[other.endpoint], settings=LOCAL, metadata={"role": "web"})

    app = FastAPI(lifespan=lifespan(make))
    app.include_router(router(token="key"))

    @app.get("/me")
    async def me(cluster: CurrentCluster) -> str:
        return str(cluster.endpoint)

    @app.get("/owner/{key}")
    async def owner(key: str, ring: Annotated[rapid.HashRing, Depends(get_ring)]) -> str:
        return str(ring.owner(key).endpoint)

    return app


def test_it_joins_at_the_begin_and_leaves_at_the_end(other: blocking.Cluster) -> None:
    app = application(other)
    for round_ in range(2):  # what was served once can be served again
        with TestClient(app) as client:
            view = other.wait_for(size=2, timeout=15.0)
            assert rapid.Endpoint.parse(client.get("/me").json()) in view
        after = other.wait_for(timeout=15.0, predicate=lambda view: view.size == 1)
        assert after.version == 2 * round_ + 3


@pytest.mark.parametrize(("token", "status"), [(None, 403), ("key", 401)])
def test_strangers_get_only_the_probes(
    monkeypatch: pytest.MonkeyPatch, token: str | None, status: int
) -> None:
    if token:
        monkeypatch.setenv("RAPID_ADMIN_TOKEN", token)
    app = FastAPI(lifespan=lifespan(lambda: Cluster(ANY, settings=LOCAL)))
    app.include_router(router())
    with TestClient(app, headers={"Authorization": "Bearer wrong"}) as client:
        answered = {path for path in app.openapi()["paths"] if client.get(path).status_code != status}
        assert answered == {"/cluster/livez", "/cluster/readyz"}
        assert client.get("/cluster", headers=BEARER).status_code == (200 if token else 403)


def test_the_router(other: blocking.Cluster) -> None:
    with TestClient(application(other), headers=BEARER) as client:
        view = other.wait_for(size=2, timeout=15.0)
        name = {"cluster_id": view.cluster_id, "version": view.version, "digest": view.digest}
        assert client.get("/cluster/version").json() == name
        leader = view.leader()
        assert leader is not None
        assert client.get("/cluster").json() == {
            **name,
            "state": "healthy",
            "reason": None,
            "missing_voters": [],
            "outranked_by": None,
            "network_degraded": False,
            "seats": [],
            "endpoint": client.get("/me").json(),
            "size": 2,
            "leader": str(leader.endpoint),
        }
        assert client.get("/owner/a").json() == str(view.ring().owner("a").endpoint)
        members = [
            {
                "endpoint": str(m.endpoint),
                "node_id": str(m.node_id),
                "votes": True,
                "metadata": dict(m.metadata),
                "sick": None,
            }
            for m in view.members
        ]
        assert client.get("/cluster/members").json() == {**name, "members": members}
        caches = client.get("/cluster/members", params={"role": "cache"}).json()["members"]
        assert [cache["metadata"] for cache in caches] == [{"role": "cache", "zone": "a"}]
        for query in ({}, {"name": "reports"}, {"role": "web"}, {"role": "cache"}):
            found = client.get("/cluster/leader", params=query).json()
            leader = view.leader(role=query.get("role"), name=query.get("name", ""))
            assert leader is not None
            assert found["leader"]["node_id"] == str(leader.node_id)
            assert "me" not in found
        missing = client.get("/cluster/leader", params={"role": "none"})
        assert (missing.status_code, "'none'" in missing.json()["detail"]) == (404, True)
        for question in ("livez", "readyz"):
            answer = client.get(f"/cluster/{question}")
            body = answer.json()
            assert (answer.status_code, body["state"], body["ready"]) == (200, "healthy", True)
        paths = client.get("/openapi.json").json()["paths"]
        assert {path for path in paths if path.startswith("/cluster/")} == {
            f"/cluster/{what}" for what in ("members", "version", "leader", "livez", "readyz")
        }


def test_metrics_take_one_line(other: blocking.Cluster) -> None:
    app = application(other)
    app.include_router(metrics())
    for _ in range(2):  # another member each time
        with TestClient(app) as client:
            other.wait_for(size=2, timeout=15.0)
            answer = client.get("/metrics")
            assert answer.headers["content-type"].startswith("text/plain; version=")
            assert "\nrapid_cluster_size 2.0\n" in answer.text
            assert client.get("/metrics").status_code == 200


@pytest.mark.slow
def test_a_member_that_has_ended_is_neither_live_nor_ready(other: blocking.Cluster) -> None:
    with TestClient(application(other)) as client:
        assert client.portal is not None
        cluster = client.app_state["rapid_cluster"]
        client.portal.call(cluster.close)
        for question in ("livez", "readyz"):
            answer = client.get(f"/cluster/{question}")
            assert (answer.status_code, answer.json()["state"]) == (503, "closed")


def test_the_server_does_not_start_when_the_member_cannot() -> None:
    settings = Settings.local(join_timeout=0.2)
    app = FastAPI(lifespan=lifespan(lambda: Cluster(ANY, seeds=["127.0.0.1:1"], settings=settings)))
    with pytest.raises(rapid.JoinError), TestClient(app):
        raise AssertionError("it was served")


def test_without_a_lifespan_the_error_says_what_to_do() -> None:
    app = FastAPI()
    app.include_router(router("/elsewhere"))
    with pytest.raises(rapid.StateError, match="lifespan"), TestClient(app) as client:
        client.get("/elsewhere/livez")


def test_starlette_alone(other: blocking.Cluster) -> None:
    async def size(request: Request) -> JSONResponse:
        return JSONResponse((await get_cluster(request).wait_for(size=2)).size)

    def make() -> Cluster:
        return Cluster(ANY, seeds=[other.endpoint], settings=LOCAL)

    with TestClient(Starlette(routes=[Route("/", size)], lifespan=lifespan(make))) as client:
        assert client.get("/").json() == 2


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
async def test_a_signal_to_the_server_ends_the_join(number: signal.Signals) -> None:
    noted: list[int] = []

    def note(number: int, frame: object) -> None:
        noted.append(number)

    async def seeds() -> list[str]:
        if not noted:
            os.kill(os.getpid(), number)
        return []

    cluster = Cluster(
        ANY, seeds=seeds, bootstrap_expect=1, settings=Settings.local(join_timeout=float("inf"))
    )
    before = signal.signal(number, note)
    try:
        with pytest.raises(rapid.JoinError, match=f"received {number.name} while joining"):
            await lifespan(lambda: cluster)(None).__aenter__()
        assert signal.getsignal(number) is note
    finally:
        signal.signal(number, before)
    assert set(noted) == {number}
    assert cluster.status.state is rapid.MemberState.CLOSED


@pytest.mark.parametrize("options", [{}, {"autospec": True}, {"spec": True}])
@pytest.mark.parametrize("dependency", [get_cluster, get_ring])
def test_a_patched_dependency_returns_its_fake(dependency, options) -> None:
    with mock.patch(
        f"rapid.integrations.fastapi.{dependency.__name__}", return_value="fake", **options
    ) as patched:
        assert patched(mock.Mock()) == "fake"
    assert pickle.loads(pickle.dumps(dependency)) is dependency


def test_a_second_worker_on_one_port_is_told_the_remedy(other: blocking.Cluster) -> None:
    app = FastAPI(lifespan=lifespan(lambda: Cluster(other.endpoint)))
    with pytest.raises(rapid.BindError, match="several workers, listen on port 0"), TestClient(app):
        pass


def test_further_contexts_run_while_the_member_does():
    events = []

    @asynccontextmanager
    async def note(name, cluster):
        events.append((name, cluster.me is not None))
        yield name
        events.append((name, cluster.me is not None))

    make = partial(Cluster, ANY, settings=LOCAL)
    app = FastAPI(lifespan=lifespan(make, partial(note, "a"), partial(note, "b"), third=partial(note, "c")))

    @app.get("/")
    async def read(request: Request) -> str:
        return request.state.third

    with TestClient(app) as client:
        assert client.get("/").json() == "c"
    assert events == [(name, True) for name in "abccba"]


def test_a_named_context_gets_the_earlier_ones_that_it_requires():
    events = []

    @asynccontextmanager
    async def hold(cluster, value="db"):
        yield value
        events.append(value)

    live = lifespan(
        lambda: rapid.Cluster("127.0.0.1:0"),
        db=hold,
        cache=lambda cluster, db="own": hold(cluster, db),
        job=lambda db, *, cache: hold(db, f"job on {cache}"),
        report=lambda cluster, job, db: hold(cluster, f"{job} and {db}"),
    )
    with TestClient(FastAPI(lifespan=live)):
        pass
    assert events == ["job on own and db", "job on own", "own", "db"]


@pytest.mark.parametrize("job", [lambda cluster, db: None, lambda cluster, job: None, "text"])
def test_a_context_that_needs_no_earlier_one_by_that_name_is_refused(job):
    with pytest.raises(rapid.SettingsError, match="contexts"):
        lifespan(rapid.Cluster.from_environment, job=job, db=lambda cluster: None)


def test_a_context_that_fails_ends_the_member():
    cluster = Cluster(ANY, settings=LOCAL)
    app = FastAPI(lifespan=lifespan(lambda: cluster, lambda cluster: 1 / 0))
    with pytest.raises(ZeroDivisionError), TestClient(app):
        pass
    assert cluster.status.state is rapid.MemberState.CLOSED


def test_the_metrics_include_those_of_the_application():
    orders = Counter("orders", "", registry=(registry := CollectorRegistry()))
    app = FastAPI(lifespan=lifespan(lambda: Cluster(ANY, settings=LOCAL)))
    app.include_router(metrics(registry=registry))
    for count in (1, 2):  # the registry outlives a member
        with TestClient(app) as client:
            orders.inc()
            text = client.get("/metrics").text
        assert f"orders_total {count}.0" in text
        assert "\nrapid_" in text


def test_the_members_say_who_is_sick(other):
    app = FastAPI(lifespan=lifespan(lambda: Cluster(ANY, seeds=[other.endpoint], self_check=lambda: False)))
    app.include_router(router(token="key"))
    with TestClient(app) as client:
        members = client.get("/cluster/members", headers=BEARER).json()["members"]
    assert [one["endpoint"] == str(other.endpoint) for one in members if one["sick"]] == [False]


@rapid.testing.virtual
async def test_a_handler_gets_its_shard(network):
    def create_app(member):
        app = FastAPI(lifespan=lifespan(member))
        app.add_middleware(ShardMiddleware, name="http", key="/keys/{key}", shards=["only"])

        @app.get("/{kind}/{key}")
        async def read(shard: CurrentShard[str]) -> str:
            return shard

        return app

    for server in await network.serve(2, create_app):
        async with httpx2.AsyncClient(transport=httpx2.ASGITransport(server), base_url="http://a") as client:
            assert (await client.get("/keys/1?shard=other")).json() == "only"
            with pytest.raises(rapid.StateError, match="no shard"):
                await client.get("/others/1")
