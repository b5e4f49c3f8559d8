"""Members with their own failure detectors and health checks, over real sockets; and the guide on them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import pytest

import rapid
from rapid import Cluster, Settings
from tests.repo.docs.programs import defined_by
from tests.support.internals import options_of
from tests.support.waiting import until

ANY = "127.0.0.1:0"


@pytest.fixture(scope="module")
def guide() -> dict[str, Any]:
    return defined_by("health.md", "is_healthy") | defined_by("timing.md", "Forgiving")


class Health:
    """An HTTP server that says how a member is."""

    def __init__(self) -> None:
        self.status = "200 OK"
        self.asked = 0
        self.port = 0

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[Health]:
        server = await asyncio.start_server(self._answer, "127.0.0.1", 0)
        self.port = server.sockets[0].getsockname()[1]
        try:
            yield self
        finally:
            server.close()

    async def _answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        self.asked += 1
        writer.write(f"HTTP/1.0 {self.status}\r\n\r\n".encode())
        writer.close()


@pytest.mark.slow
async def test_a_member_is_removed_when_its_health_endpoint_says_500(guide: dict[str, Any]) -> None:
    async with AsyncExitStack() as stack:
        healths = [await stack.enter_async_context(Health().serving()) for _ in range(4)]
        clusters: list[Cluster] = []
        for health in healths:
            cluster = Cluster(
                ANY,
                seeds=[clusters[0].endpoint] if clusters else [],
                metadata={"health": str(health.port)},
                settings=Settings.local(),
                health_check=guide["is_healthy"],
            )
            clusters.append(await stack.enter_async_context(cluster))
        await until(lambda: all(cluster.view.size == 4 for cluster in clusters))
        sick, rest = clusters[2], [*clusters[:2], clusters[3]]
        await until(lambda: all(health.asked > 20 for health in healths))
        assert all(cluster.view.size == 4 for cluster in clusters)
        changes = sick.changes()
        broken = [cluster.stats["streams_failed"] for cluster in rest]

        healths[2].status = "500 Internal Server Error"
        await until(lambda: all(sick.endpoint not in cluster.view for cluster in rest))
        # the protocol's own probes were answered all the time, and it is told what became of it
        assert broken == [cluster.stats["streams_failed"] for cluster in rest]
        assert any(cluster.stats["health_checks_failed"] for cluster in rest)
        async for change in changes:
            if isinstance(change, rapid.Evicted):
                assert change.rejoining
                break

        so_far = [health.asked for health in healths]
        await until(lambda: all(healths[at].asked > so_far[at] + 20 for at in (0, 1, 3)))
        assert {cluster.endpoint for cluster in rest} == set(rest[0].view.endpoints)
        assert rest[0].view == rest[1].view == rest[2].view
        assert sick.endpoint not in rest[0].view

        healths[2].status = "200 OK"
        await until(lambda: all(cluster.view.size == 4 for cluster in clusters))


async def test_a_failure_detector_of_ones_own_decides(guide: dict[str, Any]) -> None:
    made = []

    def patient() -> rapid.FailureDetector:
        made.append(guide["Forgiving"]())
        return made[-1]  # type: ignore[no-any-return]  # it is the guide's

    settings = Settings.local()
    async with (
        Cluster(ANY, settings=settings, failure_detector=patient) as a,
        Cluster(ANY, seeds=[a.endpoint], settings=settings, failure_detector=patient) as b,
        Cluster(ANY, seeds=[a.endpoint], settings=settings, failure_detector=patient) as c,
    ):
        await until(lambda: a.view.size == b.view.size == c.view.size == 3)
        await c.close()
        await until(lambda: a.view.size == b.view.size == 2)
        assert any(failure_detector.failing > 0.7 for failure_detector in made)


@pytest.mark.parametrize(
    ("field", "options"),
    [
        ("failure_detector", {"failure_detector": rapid.WindowedDetector()()}),
        ("failure_detector", {"failure_detector": lambda: 4}),
        ("failure_detector", {"failure_detector": lambda: 1 // 0}),
        ("failure_detector", {"failure_detector": lambda answered: answered}),
        ("failure_detector", {"failure_detector": 4}),
        ("health_check", {"health_check": "http://localhost/health"}),
    ],
)
def test_an_option_that_cannot_be_used_is_named(field: str, options: dict[str, Any]) -> None:
    with pytest.raises(rapid.SettingsError, match=f"^{field}: ") as refused:
        Cluster(ANY, **options)
    assert refused.value.field == field


class Own:
    """A failure detector of the application's own."""

    def record(self, answered: bool, now: float) -> None:
        return

    @property
    def faulty(self) -> bool:
        return False


@pytest.mark.parametrize(
    ("given", "makes"),
    [
        (rapid.PhiAccrualDetector, "_PhiAccrualState"),
        (rapid.PhiAccrualDetector(threshold=8), "_PhiAccrualState"),
        (lambda: rapid.ConsecutiveDetector(2), "_ConsecutiveState"),
        (Own, "Own"),
        (lambda: Own(), "Own"),
    ],
    ids=["class", "with arguments", "function of one", "own class", "function of an own one"],
)
def test_a_failure_detector_is_given_as_a_class_an_instance_or_a_function(given: Any, makes: str) -> None:
    make = options_of(Cluster(ANY, failure_detector=given)).failure_detector
    assert make is not None
    assert [type(make()).__name__, type(make()).__name__] == [makes, makes]
    assert make() is not make()


def test_a_refusal_says_what_to_give() -> None:
    with pytest.raises(rapid.SettingsError, match=r"PhiAccrualDetector\(threshold=8\)"):
        Cluster(ANY, failure_detector=Own())  # type: ignore[arg-type]  # each member that is watched needs its own
