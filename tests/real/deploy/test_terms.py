"""The Kubernetes check finds overlapping work in the logs of pods."""

import json

import pytest

from .kubernetes.terms import overlaps, read_terms


def log(cluster: str, *events: tuple[float, str]) -> str:
    token = f"{cluster * 32}:1"
    lines = [json.dumps({"t": at, "event": event, "shard": "s", "token": token}) for at, event in events]
    return "\n".join(["INFO: a line of the server", *lines, '{"t": 9, "incomplete'])


@pytest.mark.parametrize(
    ("events", "exits", "overlapping"),
    [
        ([(1, "started"), (4, "stopped")], [], False),
        ([(1, "started"), (6, "stopped")], [], True),
        ([(1, "started")], [], True),
        ([(1, "started")], [4], False),
        ([(1, "started")], [6], True),
        ([(1, "started"), (3, "started")], [2], True),
        ([(1, "started"), (2, "stopped"), (7, "started")], [], True),
    ],
)
def test_work_lasts_until_it_stops_or_its_container_exits(
    events: list[tuple[float, str]], exits: list[float], overlapping: bool
) -> None:
    terms = [*read_terms("old", log("a", *events), exits), *read_terms("new", log("b", (5, "started")), [])]
    assert bool(overlaps(terms)) == overlapping
