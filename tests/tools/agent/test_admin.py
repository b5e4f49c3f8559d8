"""The admin endpoint over real HTTP: what it answers, and whom it obeys."""

import asyncio
import json
import re
from collections.abc import Mapping
from contextlib import closing
from dataclasses import replace
from http.client import HTTPConnection
from typing import Any

import pytest
from starlette.routing import Route
from structlog.testing import capture_logs

from rapid import (
    BindError,
    Endpoint,
    Evicted,
    LeaveTimeout,
    MetadataError,
    QuorumError,
    QuorumLost,
    RapidError,
    StateError,
    WaitTimeout,
)
from rapid._tools.agent.admin import Admin
from rapid._tools.agent.admin_access import AdminAccess
from rapid._tools.agent.page import page
from rapid._tools.agent.server import bound
from rapid.integrations.admin_token import Tokens
from tests.support.markers import SLOW

from .stub import CLUSTER, Stub, at, member

JSON = {"Content-Type": "application/json"}
ELSEWHERE = AdminAccess(loopback=False)


def ask(
    where: Endpoint,
    path: str,
    method: str = "GET",
    headers: Mapping[str, str] | None = None,
    body: str | None = None,
) -> tuple[int, str, bytes]:
    connection = HTTPConnection(where.host, where.port, timeout=20)
    try:
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        return response.status, response.headers.get_content_type(), response.read()
    finally:
        connection.close()


async def get(where: Endpoint, path: str, **headers: str) -> tuple[int, Any]:
    status, kind, content = await asyncio.to_thread(ask, where, path, "GET", headers)
    assert kind == "application/json"
    return status, json.loads(content)


async def post(
    where: Endpoint, path: str, headers: Mapping[str, str] = JSON, content: object = None
) -> tuple[int, Any]:
    body = None if content is None else json.dumps(content)
    status, _, answer = await asyncio.to_thread(ask, where, path, "POST", headers, body)
    return status, json.loads(answer)


@pytest.fixture
def stub() -> Stub:
    stub = Stub()
    stub.change(member(number, metadata={"role": "cache"} if number == 1 else {}) for number in range(4))
    return stub


async def test_the_members(stub: Stub) -> None:
    async with stub.serving() as where:
        status, answer = await get(where, "/members")
        assert status == 200
        assert (answer["cluster_id"], answer["version"], answer["size"]) == (str(CLUSTER), 1, 4)
        said = {one["endpoint"]: one for one in answer["members"]}
        assert said[str(at(1))] == {
            "endpoint": str(at(1)),
            "node_id": str(member(1).node_id),
            "votes": True,
            "metadata": {"role": "cache"},
        }
        stub.alert(at(2), [0, 4])
        status, answer = await get(where, "/view")
        assert (answer["endpoint"], answer["state"], len(answer["rings"])) == (str(at(0)), "healthy", 10)
        assert [alert["rings"] for alert in answer["alerts"]] == [[0], [4]]
        assert (await get(where, "/alerts"))[1] == {"alerts": answer["alerts"]}


async def test_the_changes_and_the_counters(stub: Stub) -> None:
    stub.change(removed=[at(3)])
    async with stub.serving() as where:
        changes = (await get(where, "/views"))[1]["changes"]
        assert [(change["version"], change["size"]) for change in changes] == [(1, 4), (2, 3)]
        assert await get(where, "/counters") == (200, {"frames_sent": 3})
        assert await get(where, "/metrics") == (200, {"frames_sent": 3})


async def test_metrics_in_a_format_of_their_own(stub: Stub) -> None:
    async with stub.serving(exposition=lambda: (b"rapid_size 4\n", "text/plain; version=0.0.4")) as where:
        found = await asyncio.to_thread(ask, where, "/metrics")
        assert found == (200, "text/plain", b"rapid_size 4\n")


@pytest.mark.slow
async def test_a_placement_is_there_only_when_the_agent_has_one(stub: Stub) -> None:
    async with stub.serving() as where:
        assert (await get(where, "/placement"))[0] == 404
        assert b"<body>" in (await asyncio.to_thread(ask, where, "/"))[2]
    async with stub.serving(placement=lambda: {"version": 3}) as where:
        assert await get(where, "/placement") == (200, {"version": 3})
        assert b"<body data-placement>" in (await asyncio.to_thread(ask, where, "/"))[2]

    def missing() -> dict[str, object]:
        raise StateError("no such file")

    async with stub.serving(placement=missing) as where:
        assert await get(where, "/placement") == (503, {"error": "no such file"})


@pytest.mark.slow
async def test_why(stub: Stub) -> None:
    stub.alert(at(2), range(10))
    stub.change(removed=[at(2)])
    async with stub.serving() as where:
        status, answer = await get(where, f"/why?endpoint={at(2)}")
        assert (status, answer["removals"][0]["rings"]) == (200, list(range(10)))
        assert (await get(where, f"/why?endpoint={at(1)}"))[1]["member"]["since"] == 1
        status, answer = await get(where, "/why?endpoint=10.9.9.9:1")
        assert status == 404
        assert answer["error"].startswith("10.9.9.9:1 is not a member")
        assert (await get(where, "/why?endpoint=here"))[0] == 400
        assert (await get(where, "/why"))[0] == 400


@pytest.mark.slow
async def test_health() -> None:
    stub = Stub()
    async with stub.serving() as where:
        nobody = {"state": "joining", "live": True, "ready": False}
        assert await get(where, "/livez") == (200, nobody)
        assert await get(where, "/readyz") == (503, nobody)
        assert (await get(where, "/members")) == (
            503,
            {"error": "no view yet: this agent is joining; try again later"},
        )
        stub.change([member(0)])
        member_of = {"endpoint": str(at(0)), "cluster_id": str(CLUSTER), "version": 1, "size": 1}
        body = {"state": "healthy", "live": True, "ready": True, **member_of}
        assert await get(where, "/livez") == await get(where, "/readyz") == (200, body)
        for change, state in ((QuorumLost(1), "quorum_lost"), (Evicted("c", 2), "evicted")):
            stub.record.changed(change)
            status, answer = await get(where, "/readyz")
            assert (status, answer["state"]) == (503, state)
        stub.record.leaving()
        assert (await get(where, "/readyz"))[1]["state"] == "leaving"
        assert (await get(where, "/livez"))[0] == 200


async def test_what_is_not_there(stub: Stub) -> None:
    async with stub.serving() as where:
        assert await get(where, "/nothing") == (
            404,
            {"error": "not found: GET /nothing; docs/reference/formats.md lists all routes"},
        )
        assert await get(where, "/leave") == (
            405,
            {"error": "not found: GET /leave; docs/reference/formats.md lists all routes"},
        )
        assert (await post(where, "/members"))[0] == 405


async def test_commands(stub: Stub) -> None:
    async with stub.serving() as where:
        assert await post(where, "/leave") == (200, {"left": True, "endpoint": str(at(0))})
        status, answer = await post(where, "/force-new-cluster")
        assert (status, answer["size"]) == (200, 4)
    assert stub.commands == ["leave", "force"]


async def test_an_update_is_answered_with_the_view_that_has_it(stub: Stub) -> None:
    async with stub.serving() as where:
        status, answer = await post(where, "/update", content={"metadata": {"role": "db", "zone": None}})
        assert (status, answer["version"]) == (200, 2)
        [me] = [one for one in answer["members"] if one["endpoint"] == answer["endpoint"]]
        assert (me["metadata"], me["votes"]) == ({"role": "db"}, True)
        status, answer = await post(where, "/update", content={"votes": False})
        [me] = [one for one in answer["members"] if one["endpoint"] == answer["endpoint"]]
        assert (me["metadata"], me["votes"]) == ({"role": "db"}, False)


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        pytest.param(None, "update: expected an object with", marks=SLOW),
        ([], "update: expected an object with"),
        pytest.param({}, "update: expected an object with", marks=SLOW),
        ({"role": "db"}, "update: expected an object with"),
        ({"metadata": "role=db"}, "invalid metadata 'role=db': expected an object"),
        ({"votes": "no"}, "votes: expected True or False"),
    ],
)
async def test_an_update_that_is_not_valid_is_rejected(stub: Stub, content: Any, problem: str) -> None:
    async with stub.serving() as where:
        status, answer = await post(where, "/update", content=content)
    assert (status, answer["error"][: len(problem)]) == (400, problem)
    assert stub.commands == []


@pytest.mark.parametrize(
    ("path", "refusal", "status"),
    [
        pytest.param("/leave", LeaveTimeout("nobody agreed"), 504, marks=SLOW),
        ("/leave", StateError("not yet"), 409),
        ("/update", MetadataError("too large"), 400),
        ("/update", StateError("not yet"), 409),
        ("/update", WaitTimeout("nobody agreed"), 504),
        pytest.param("/force-new-cluster", QuorumError("a quorum answers"), 409, marks=SLOW),
        pytest.param("/force-new-cluster", StateError("not yet"), 409, marks=SLOW),
    ],
)
async def test_a_command_that_fails_says_why(stub: Stub, path: str, refusal: RapidError, status: int) -> None:
    stub.refusal = refusal
    async with stub.serving() as where:
        assert await post(where, path, content={"votes": True}) == (status, {"error": str(refusal)})


@pytest.mark.parametrize(
    ("guard", "headers", "status"),
    [
        (AdminAccess(loopback=True), {}, 415),
        (AdminAccess(loopback=True), {"Content-Type": "text/plain"}, 415),
        (AdminAccess(loopback=True), {"Content-Type": "application/json; charset=utf-8"}, 200),
        (ELSEWHERE, JSON, 403),
        (AdminAccess(loopback=False, token=Tokens(["key"])), JSON, 401),
        (AdminAccess(loopback=False, token=Tokens(["key"])), {**JSON, "Authorization": "Bearer kez"}, 401),
        (AdminAccess(loopback=False, token=Tokens(["key"])), {**JSON, "Authorization": "Bearer é"}, 401),
        (AdminAccess(loopback=False, token=Tokens(["key"])), {**JSON, "Authorization": "Bearer key"}, 200),
        (AdminAccess(loopback=True, token=Tokens(["key"])), JSON, 401),
        (AdminAccess(loopback=True, needs_token=True), JSON, 403),
    ],
)
async def test_whose_commands_are_obeyed(
    stub: Stub, guard: AdminAccess, headers: dict[str, str], status: int
) -> None:
    async with stub.serving(guard) as where:
        assert (await post(where, "/leave", headers))[0] == status
    assert stub.commands == ["leave"] * (status == 200)


@pytest.mark.parametrize(("token", "status"), [(None, 403), ("key", 401)])
async def test_strangers_get_only_the_page_the_probes_and_the_metrics(
    stub: Stub, token: str | None, status: int
) -> None:
    guard = AdminAccess(loopback=False, token=token and Tokens([token]))
    routes = Admin(stub, stub.record, stub.events, guard, placement=dict).application().routes
    async with stub.serving(guard, placement=dict) as where:
        answers = {}
        for route in routes:
            assert isinstance(route, Route)
            for method in route.methods or ():
                path = f"{route.path}?token=key&x=/livez"
                answers[route.path, method] = (await asyncio.to_thread(ask, where, path, method, JSON))[0]
        allowed = await asyncio.to_thread(ask, where, "/members", "GET", {"Authorization": "bearer key"})
    assert {path for (path, _), one in answers.items() if one != status} == {
        "/",
        "/livez",
        "/readyz",
        "/metrics",
    }
    assert allowed[0] == (200 if token else 403)


@pytest.mark.parametrize(
    ("host", "status"),
    [
        ("localhost", 200),
        ("127.0.0.1:7480", 200),
        ("[::1]:7480", 200),
        ("[::1]", 200),
        ("evil.example", 421),
        ("evil.example:7480", 421),
        ("127.0.0.1.evil.example", 421),
        ("", 421),
    ],
)
async def test_on_loopback_no_other_name_is_answered(stub: Stub, host: str, status: int) -> None:
    async with stub.serving() as where:
        assert (await get(where, "/members", Host=host))[0] == status
    async with Stub().serving(ELSEWHERE) as where:
        assert (await get(where, "/livez", Host=host))[0] == 200


class Stream:
    """A reader of server-sent events who reads on a thread."""

    def __init__(self, where: Endpoint, last: str | None = None) -> None:
        self._connection = HTTPConnection(where.host, where.port, timeout=20)
        self._headers = {} if last is None else {"Last-Event-ID": last}
        self._lines: Any = None

    async def next(self) -> tuple[str, dict[str, Any]] | None:
        return await asyncio.to_thread(self._next)

    def _next(self) -> tuple[str, dict[str, Any]] | None:
        if self._lines is None:
            self._connection.request("GET", "/events", headers=self._headers)
            self._lines = self._connection.getresponse()
        number = ""
        for line in self._lines:
            name, _, value = line.decode().rstrip().partition(": ")
            if name == "id":
                number = value
            elif name == "data":
                return number, json.loads(value)
        return None

    def close(self) -> None:
        if self._lines is not None:
            self._lines.close()
        self._connection.close()


async def first_of(where: Endpoint, last: str | None = None) -> tuple[str, dict[str, Any]] | None:
    with closing(Stream(where, last)) as stream:
        return await stream.next()


async def test_the_stream_begins_with_the_view_and_goes_on(stub: Stub) -> None:
    async with stub.serving() as where:
        with closing(Stream(where)) as stream:
            begun = await stream.next()
            assert begun is not None
            assert (begun[1]["event"], begun[1]["endpoint"], begun[1]["version"]) == ("agent", str(at(0)), 1)
            first = await stream.next()
            assert first is not None
            assert (first[1]["event"], first[1]["version"], len(first[1]["joined"])) == ("view", 1, 4)
            stub.change(removed=[at(3)])
            second = await stream.next()
            assert second is not None
            assert (second[1]["version"], second[1]["removed"]) == (2, [str(at(3))])
            stub.events.close()
            assert await stream.next() is None


@pytest.mark.slow
async def test_a_stream_that_was_torn_goes_on_where_it_was(stub: Stub) -> None:
    async with stub.serving() as where:
        stub.change(removed=[at(3)])
        first = await first_of(where)
        assert first is not None
        stub.change(removed=[at(2)])
        stub.change(removed=[at(1)])
        stub.events.close()
        with closing(Stream(where, first[0])) as again:
            news = [await again.next() for _ in range(3)]
        assert [one and one[1]["version"] for one in news] == [3, 4, None]
        # of another process, or long ago: from the beginning
        for unknown in ("0-1", first[0] + "9", "x", ""):
            begun = await first_of(where, unknown)
            assert begun is not None
            assert (begun[1]["event"], begun[1]["version"]) == ("agent", 4)


async def test_the_page_may_load_nothing_from_elsewhere(stub: Stub) -> None:
    async with stub.serving() as where:
        status, kind, content = await asyncio.to_thread(ask, where, "/")
        assert (status, kind) == (200, "text/html")
        assert b"http://" not in content
        assert b"https://" not in content


async def test_a_port_in_use() -> None:
    async with Stub().serving() as where:
        with pytest.raises(BindError, match=f"{where} .*admin.*Address alr"):
            bound(where)


def test_the_page_puts_text_in_as_text_only() -> None:
    script = page(with_placement=False)[0].partition("<script>")[2]
    markup = re.compile(
        r"innerHTML|outerHTML|insertAdjacentHTML|createContextualFragment|setHTML|DOMParser|srcdoc"
        r"|document\.write|\beval\b|\bFunction\s*\(|setAttribute|javascript:|\.href\b|\.src\b"
    )
    assert "textContent" in script
    assert markup.findall(script) == []
    # and no text becomes a timer's program
    assert all(what.startswith("() =>") for what in re.findall(r"(?:Timeout|Interval)\((.{5})", script))


@pytest.mark.slow
async def test_scrape_targets_for_prometheus() -> None:
    stub = Stub()
    async with stub.serving() as where:
        assert (await get(where, "/targets"))[0] == 503
        stub.change(
            [
                member(0, metadata={"app.zone": "a", "rapid.exclusive": "no"}),
                member(1, metadata={"metrics": "9100"}, votes=False),
                member(2, metadata={"metrics": "[::1]:9200", "web": "80"}),
                member(3, metadata={"metrics": "on"}),
            ]
        )

        async def targets(query: str) -> set[str]:
            return {each for group in (await get(where, f"/targets{query}"))[1] for each in group["targets"]}

        published = {"10.0.0.2:9100", "[::1]:9200"}
        assert await targets("") == published | {f"10.0.0.{host}:{where.port}" for host in (1, 4)}
        assert await targets("?port=7") == published | {"10.0.0.1:7", "10.0.0.4:7"}
        assert await targets("?key=web&port=0") == {"10.0.0.3:80"}
        assert [(await get(where, f"/targets?{bad}"))[0] for bad in ("port=x", "prot=1")] == [400, 400]
        groups = {group["targets"][0]: group["labels"] for group in (await get(where, "/targets?port=7"))[1]}
        assert groups["10.0.0.1:7"] == {
            "__meta_rapid_cluster_id": str(CLUSTER),
            "__meta_rapid_endpoint": str(at(0)),
            "__meta_rapid_node_id": str(member(0).node_id),
            "__meta_rapid_votes": "true",
            "__meta_rapid_metadata_app_zone": "a",
        }


async def test_a_wildcard_target_is_on_its_members_host_and_loopback_gets_one_warning() -> None:
    stub, published = Stub(), ["0.0.0.0:9100", "0.0.0.0:9100", "[::]:9100", "127.0.0.1:9100"]
    stub.change([member(n, metadata={"metrics": address}) for n, address in enumerate(published)])
    with capture_logs() as logs:
        async with stub.serving() as where:
            for _ in range(2):
                found = {group["targets"][0] for group in (await get(where, "/targets"))[1]}
                assert found == {"127.0.0.1:9100", *(f"{at(n).host}:9100" for n in range(3))}
    assert [entry["member"] for entry in logs if "loopback" in entry["event"]] == [str(at(3))]


async def test_members_of_one_host_are_one_scrape_target() -> None:
    stub = Stub()
    stub.change([member(0), *(replace(member(n), endpoint=Endpoint(at(0).host, n)) for n in range(1, 9))])
    async with stub.serving() as where:
        [group] = (await get(where, "/targets"))[1]
    assert group["labels"]["__meta_rapid_endpoint"] == str(at(0))
