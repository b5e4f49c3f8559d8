"""The shared secret in the configuration of commands, and its rotation between real processes."""

import json
import os
import secrets
import sys
from contextlib import closing
from pathlib import Path

import pytest

import rapid
from rapid import SettingsError
from rapid._tools.agent.agent_config import configured
from tests.member.transport.authority import replace
from tests.support.joining import JOIN_TIMEOUTS
from tests.support.ports import free_endpoints
from tests.support.processes import Programs, parent_of
from tests.support.waiting import until

OLD, NEW = secrets.token_hex(32), secrets.token_urlsafe(32)
STEPS = ([OLD, NEW], [NEW, OLD], [NEW])
LISTEN = {"listen": "127.0.0.1:0"}


def test_the_file_of_an_argument_overrides_the_variable(monkeypatch, tmp_path):
    monkeypatch.setenv("RAPID_SECRET", OLD)
    assert OLD not in repr(config := configured(LISTEN))
    assert (config.secret, config.secret_file) == (OLD, None)
    config = configured({**LISTEN, "secret_file": "/etc/secret"})
    assert (config.secret, config.secret_file) == (None, "/etc/secret")


@pytest.mark.parametrize(
    ("variables", "told"),
    [
        ({"RAPID_SECRET": ""}, "the secret is empty"),
        ({"RAPID_SECRET_FILE": ""}, "expected the path"),
        ({"RAPID_SECRET": "hunter2"}, "too weak.*openssl rand"),
        ({"RAPID_SECRET_FILE": OLD}, "give a path here"),
        ({"RAPID_SECRET": OLD, "RAPID_SECRET_FILE": "secret"}, "give one of them"),
        ({"RAPID_SECRET": OLD, "RAPID_TLS_MUTUAL": "false"}, "no effect"),
    ],
)
def test_an_unusable_secret_never_leaves_the_port_open(monkeypatch, variables, told):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    with pytest.raises(SettingsError, match=told) as caught:
        configured(LISTEN).cluster()
    assert OLD not in str(caught.value)


def test_certificates_take_precedence_with_a_warning(monkeypatch, authority):
    monkeypatch.setenv("RAPID_SECRET", "of another program")
    files = {f"tls_{name}": str(path) for name, path in authority.issue().items()}
    configured(LISTEN | files, warn=(warnings := []).append).cluster()
    assert warnings == ["secret (RAPID_SECRET) is ignored: tls_ca (an argument) takes precedence"]


@pytest.fixture
def programs(tmp_path, monkeypatch):
    # they run in another folder, and `make compat` has environments in which the library is not installed
    monkeypatch.setenv("PYTHONPATH", str(Path(rapid.__file__).parents[1]))
    with closing(Programs(tmp_path)) as programs:
        yield programs
        said = "".join(program.output + program.log for program in programs)
        assert not [text for text in (OLD, NEW, "PRIVATE KEY") if text in said]


def agent(programs, listen, seeds, *options, **variables):
    arguments = ["agent", "--json", f"--listen={listen}", *(f"--seed={seed}" for seed in seeds), *options]
    return programs.start(sys.executable, "-m", "rapid", *arguments, env=os.environ | variables)


def arguments_of(pid):
    return Path(f"/proc/{pid}/cmdline").read_text()


def views(program):
    reports = map(json.loads, program.output.rpartition("\n")[0].splitlines())
    return [report for report in reports if report["event"] == "view"]


async def agree(programs, members):
    def have_one_view():
        last = {(seen[-1]["size"], seen[-1]["digest"]) if (seen := views(m)) else (0, "") for m in members}
        return [size for size, _ in last] == [len(members)]

    await until(have_one_view, programs.describe)


async def assert_old_secret_is_refused(programs, seed):
    for seconds in JOIN_TIMEOUTS:
        stranger = agent(programs, "127.0.0.1:0", [seed], f"--join-timeout={seconds}", RAPID_SECRET=OLD)
        assert await stranger.status() == 1
        if "the secrets differ" in stranger.log:
            break
    assert "the secrets differ" in stranger.log


async def test_a_file_is_rotated_without_a_restart(programs, tmp_path):
    (path := tmp_path / "secret").write_text(OLD)
    (seed,) = free_endpoints(1)
    members = [agent(programs, seed, [], f"--secret-file={path}")]
    await agree(programs, members)
    # the seed began with the old secret alone, so it must reread the file to admit this one
    replace([(path, f"{OLD}\n{NEW}\n".encode())])
    members.append(agent(programs, "127.0.0.1:0", [seed], RAPID_SECRET=f"{NEW},{OLD}"))
    await agree(programs, members)
    replace([(path, NEW.encode())])
    asking = programs.start(sys.executable, "-m", "rapid", "status", seed, f"--secret-file={path}")
    assert await asking.status() == 0, asking.output
    await assert_old_secret_is_refused(programs, seed)
    assert [view["size"] for view in views(members[0])] == [1, 2]


@pytest.mark.slow
async def test_a_variable_is_rotated_by_rolling_restarts(programs):
    endpoints = free_endpoints(3)
    members = [agent(programs, at, endpoints, "--bootstrap-expect=3", RAPID_SECRET=OLD) for at in endpoints]
    await agree(programs, members)
    for step in STEPS:
        for number, at in enumerate(endpoints):
            members[number].terminate()
            assert await members[number].status() == 0
            members[number] = agent(
                programs, at, endpoints, "--bootstrap-expect=3", RAPID_SECRET=",".join(step)
            )
            await agree(programs, members)
    await assert_old_secret_is_refused(programs, endpoints[0])
    seen = [view for program in programs for view in views(program)]
    assert len({view["cluster_id"] for view in seen}) == 1
    assert all(view["removed"] == view["left"] or not view["removed"] for view in seen), (
        "one was taken for failed"
    )
    assert not [program for program in programs if "quorum lost" in program.output]


@pytest.mark.linux
async def test_no_process_of_rapid_run_has_the_secret_in_its_arguments(programs):
    command = ["run", "--name=job", "--listen=127.0.0.1:0", "--settings=local", "--", "sleep", "60"]
    runner = programs.start(sys.executable, "-m", "rapid", *command, env=os.environ | {"RAPID_SECRET": OLD})
    pid, family = int(await runner.said(r"as process (\d+)")), []
    while pid != os.getpid():
        family.append(arguments_of(pid))
        pid = parent_of(pid)
    assert len(family) >= 3, "the command, its guard and the member"
    assert OLD not in "".join(family)
    runner.terminate()
    await runner.status()
