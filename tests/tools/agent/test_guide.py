"""The guide tells of everything that there is, and its file is a good one."""

import asyncio
import dataclasses
import re
from collections import Counter
from pathlib import Path

import pytest

from rapid import (
    Endpoint,
    Evicted,
    OtherClusterFound,
    QuorumLost,
    QuorumRestored,
    RejoinDelayed,
    RejoinFailed,
    Settings,
    View,
    ViewChange,
    ViewGap,
)
from rapid._tools.agent.admin import Admin
from rapid._tools.agent.admin_access import AdminAccess
from rapid._tools.agent.agent_config import AgentConfig, configured
from rapid._tools.agent.reports import Report, as_report, now
from rapid.cli.remote import AgentClient
from rapid.views.view import Change

from .stub import Stub, at, member

VIEW = View("c", 1, "d", ())
CHANGES: tuple[Change, ...] = (
    ViewChange(VIEW, (), ()),
    ViewGap(VIEW, 1),
    QuorumLost(1),
    QuorumRestored(1),
    Evicted("c", 1, rejoining=True),
    RejoinDelayed(1.0, ""),
    RejoinFailed(""),
    OtherClusterFound(at(0), "c", 1, merging=False),
)
REPORTS = [
    *(as_report(change) for change in CHANGES),
    now("admin", url=""),
    now("listening", endpoint="", node_id=""),
    now("leaving"),
    now("left"),
    now("reports skipped", skipped=1),
]
GUIDE = "".join(
    (Path(__file__).parents[3] / page).read_text(encoding="utf-8")
    for page in ("docs/operations/agent.md", "docs/reference/formats.md")
)


@pytest.mark.parametrize("field", [field.name for field in dataclasses.fields(AgentConfig)])
def test_every_field_is_explained(field: str) -> None:
    assert re.search(rf"^\|[^|]*`{field}`", GUIDE, re.MULTILINE)


def test_every_path_is_explained() -> None:
    stub = Stub()
    guard = AdminAccess(loopback=True)
    routes = Admin(stub, stub.record, stub.events, guard, placement=dict).application().routes
    paths = Counter(getattr(route, "path", "") for route in routes)
    assert paths.pop("/") == 1
    told = re.findall(r"^\| `(?:GET|POST) (/[^?`]*)", GUIDE, re.MULTILINE)
    assert Counter(told) == paths


@pytest.mark.parametrize("report", REPORTS, ids=lambda report: str(report["event"]))
def test_every_event_is_explained_with_its_fields(report: Report) -> None:
    *_, row = re.findall(rf"^\| `{report['event']}` \|.*$", GUIDE, re.MULTILINE)
    missing = [name for name in report if name not in ("t", "event") and f"`{name}`" not in row]
    assert missing == []


@pytest.mark.parametrize("path", ["/members", "/why?endpoint=10.0.0.2:7400"])
async def test_every_field_of_an_answer_is_explained(path: str) -> None:
    stub = Stub()
    stub.change(map(member, range(4)))
    stub.alert(at(1), [0])
    stub.change(removed=[at(1)])
    async with stub.serving() as where:
        answer = await asyncio.to_thread(AgentClient(where).get, path)
    assert [name for name in _names(answer) if f"`{name}`" not in GUIDE] == []


def _names(answer: object) -> set[str]:
    """The names of all fields, at any depth."""
    match answer:
        case dict():
            return set(answer) | set().union(*map(_names, answer.values()))
        case list():
            return set().union(*map(_names, answer))
    return set()


def test_its_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("RAPID_ADMIN", raising=False)
    [text] = re.findall(r"```toml\n(.*?)```", GUIDE, re.DOTALL)
    file = tmp_path / "agent.toml"
    file.write_text(text, encoding="utf-8")
    made = configured({}, str(file))
    assert made.as_settings() == Settings.wan(detector_failures=5)
    assert made.admin_at() == Endpoint("127.0.0.1", 7480)
    assert made.secret_file == "/etc/rapid/secret"
    dataclasses.replace(made, secret_file=None).cluster()
