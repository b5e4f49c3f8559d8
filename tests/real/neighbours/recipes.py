"""Runs the manual's claims about single tools. `python -m tests.real.neighbours` starts these tests."""

import json
import os
from contextlib import closing

import pytest

from rapid import ViewChange, blocking
from tests.repo.docs.blocks import ROOT, python
from tests.repo.docs.page_runner import PageRunner
from tests.support.processes import Programs
from tests.support.waiting import WITHIN, wait_until

from .catalogue import PROGRAMS, make_variables

PAGE = ROOT / "docs/guides/threads.md"
CUT_OFF = "ASGI callable returned without completing response."

pytestmark = pytest.mark.timeout(300)


@pytest.fixture
def start(tmp_path):
    """Starts Python in the environment of a tool, if that was chosen."""

    def start(name, *arguments, **more):
        if name not in os.environ["NEIGHBOURS"].split():
            pytest.skip(f"not applicable: {name} was not chosen")
        return programs.start("python", *arguments, env=make_variables(name, tmp_path) | more)

    with closing(Programs(tmp_path)) as programs:
        yield start


def finish(program):
    assert program.wait() == 0, program.log
    return program.output


def find_recipe(mark):
    (code,) = (block.code for block in python(PAGE) if mark in block.code)
    return code


@pytest.mark.parametrize(
    ("name", "tool", "server"),
    [
        ("sentry", "sentry", "uvicorn"),
        ("sentry2", "sentry", "uvicorn"),
        ("sentry2", "streamed", "hypercorn"),
    ],
)
def test_each_error_of_a_sharded_request_arrives_once_with_its_user(start, name, tool, server):
    program = start(name, PROGRAMS / "errors.py", tool, server)
    result = json.loads(finish(program))
    requests = sorted(user for user in result["users"] if "-" in user)
    assert len(requests) == 48
    # uvicorn's own complaint about each forwarded stream, which ASGI can cut off in no other way
    expected = [[CUT_OFF, None]] * (6 if server == "uvicorn" else 0)
    assert sorted(result["errors"], key=str) == expected + [[user, user] for user in sorted(result["users"])]
    assert sorted(result["handled"]) == requests
    assert sorted(result["server_spans"]) == result["sampled"]
    assert [user for user in requests if program.log.count(f"ValueError: {user}\n") != 1] == []


def test_the_span_on_the_owner_goes_to_the_provider_of_the_instrumentation(start):
    result = json.loads(finish(start("opentelemetry", PROGRAMS / "errors.py", "otel", "uvicorn")))
    users = [user for user in result["users"] if user.startswith(("plain-forwarded", "mounted-forwarded"))]
    assert [result["errors"].count([user, user]) for user in users] == [1] * 16


@pytest.mark.parametrize(("pool", "members"), [("prefork", 2), ("threads", 1)])
def test_the_processes_of_celery_join_and_leave(start, tmp_path, pool, members):
    code = find_recipe("from celery").replace('"redis://", backend="redis://"', '"memory://"')
    assert "redis" not in code
    (tmp_path / "tasks.py").write_text(
        code.replace("worker_process_", "worker_") if pool == "threads" else code
    )
    with blocking.Cluster("127.0.0.1:0", cluster_name="shop") as agent:
        command = ("-m", "celery", "-A", "tasks", "worker", "--pool", pool, "-c", 2, "-l", "info")
        worker = start("celery", *command, RAPID_SEEDS=str(agent.endpoint), RAPID_VOTES="no")
        agent.wait_for(size=1 + members, timeout=WITHIN)
        wait_until(lambda: " ready." in worker.log, lambda: worker.log, every=0.1)
        changes = agent.changes(WITHIN)
        worker.terminate()
        removals = (one for change in changes if isinstance(change, ViewChange) for one in change.removed)
        assert all(next(removals).left for _ in range(members))
        finish(worker)


def test_the_workers_of_dask_share_a_view(start, tmp_path):
    (tmp_path / "program.py").write_text(PageRunner(PAGE, tmp_path).moved_keys(find_recipe("from dask")))
    assert finish(start("dask", "program.py")).split()[:-1] == ["all", "workers", "are", "in", "view"]


TRIO = """
import trio
from rapid import blocking

async def main():
    with blocking.Cluster("127.0.0.1:0") as first:
        second = blocking.Cluster("127.0.0.1:0", seeds=[first.endpoint])
        print((await trio.to_thread.run_sync(second.start)).size)
        await trio.to_thread.run_sync(second.leave)
        print(first.wait_for(predicate=lambda view: view.version > 2).size)

trio.run(main)
"""


def test_a_program_of_trio_uses_the_blocking_member(start):
    assert finish(start("trio", "-c", TRIO)).split() == ["2", "1"]
