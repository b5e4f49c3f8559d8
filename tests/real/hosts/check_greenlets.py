"""What a program under gevent or eventlet needs beyond the story."""

import signal
import threading

import pytest

from rapid import ViewChange, blocking, discovery
from tests.member.seeding.test_kubernetes import Handler, Server, pod
from tests.support.waiting import WITHIN, wait_until

PATCHES = ["gevent", "gevent_with_threads", "eventlet_with_threads"]


def require_end(program, status=0):
    assert program.wait(2 * WITHIN) == status, program.log
    assert "Traceback" not in program.log, program.log


def create_member(folder):
    return blocking.Cluster("127.0.0.1:0", seeds=discovery.directory(folder / "members"))


@pytest.mark.parametrize("patch", PATCHES)
@pytest.mark.parametrize("case", ["contend", "discover", "keep_socket"])
def test_a_program_works(patch, case, start):
    require_end(start(f"python -m greenlets {patch} {case}"))


def test_functions_of_the_application_share_its_sockets(start):
    require_end(start("python -m greenlets gevent share_sockets"))


def test_a_threads_hub_is_not_the_first_and_is_freed(start):
    require_end(start("python -m greenlets gevent use_hubs"))


def test_the_process_exits_after_a_thread_that_waits_in_its_hub(start):
    require_end(program := start("python -m greenlets gevent exit_during_look_up"))
    assert "ended" in program.output


def test_kubernetes_is_asked_from_several_threads(start, tmp_path, monkeypatch):
    monkeypatch.setattr(Handler, "protocol_version", "HTTP/1.1")  # keeps connections open
    with Server(tmp_path) as server:
        server.pods = [pod("127.0.0.1")]
        threading.Thread(target=server.serve_forever).start()
        api = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(server.server_port)}
        try:
            require_end(start("python -m greenlets gevent list_pods", **api))
        finally:
            server.shutdown()
    assert len(server.requests) >= 3


def test_a_member_votes_while_a_greenlet_never_yields(start, tmp_path):
    with create_member(tmp_path):
        program = start("python -m greenlets gevent compute")
        wait_until(lambda: program.output, lambda: program.log)
        with create_member(tmp_path):
            require_end(program)


@pytest.mark.parametrize("patch", PATCHES)
@pytest.mark.parametrize(
    ("case", "status"),
    [("work_until_sigterm", -signal.SIGTERM), ("leave_in_handler", 0)],
)
def test_the_member_leaves_at_sigterm(patch, case, status, start, tmp_path):
    with create_member(tmp_path) as other:
        changes, program = other.changes(WITHIN), start(f"python -m greenlets {patch} {case}")
        wait_until(lambda: program.output, lambda: program.log)
        program.terminate()
        require_end(program, status)
        assert program.output.split()[-1] == "stopped"
        assert next(one for one in changes if isinstance(one, ViewChange) and one.removed).removed[0].left


def test_green_threads_of_eventlet_are_refused_with_the_remedy(start):
    program = start("python -m greenlets eventlet refuse")
    assert program.wait(WITHIN) == 0, program.log
    assert "eventlet.monkey_patch(thread=False)" in program.output
