"""``rapid run``, as an operator uses it."""

import os
import signal
import sys

import pytest

from rapid import Cluster, FencingToken, Settings, TLSError
from rapid.cli import main
from rapid.cli.run import hide_credentials
from tests.support.processes import RAPID, is_running, parent_of
from tests.support.waiting import until

SERVICE = 'trap "echo reload" HUP; trap "exit 3" TERM; echo "up $$ $RAPID_TOKEN $RAPID_SHARD"; '
SERVICE += "while :; do sleep 300 & wait; done"


def run(programs, script, *options, **more):
    member = ("--listen", "127.0.0.1:0", "--settings", "local", "--set", "lease=3")
    return programs.start(*RAPID, "run", "--name", "job", *member, *options, "--", "sh", "-c", script, **more)


def started(program):
    return [line.split()[1:] for line in program.output.splitlines() if line.startswith("up ")]


def alive(*members):
    return [start for member in members for start in started(member) if is_running(start[0])]


@pytest.mark.parametrize("spell", [str.upper, str.lower])
def test_the_command_gets_no_credentials_of_the_member(spell):
    kept = {"PATH": "/bin", "SECRET": "its own", "RAPID_SECRET_FILE": "/etc/secret", "RAPID_SEEDS": "a:1"}
    hidden = dict.fromkeys(map(spell, ("RAPID_SECRET", "RAPID_ADMIN_TOKEN")), "confidential")
    assert hide_credentials(kept | hidden) == kept | dict.fromkeys(hidden, "")
    assert hide_credentials(kept) == kept


def test_a_member_in_the_command_is_told_where_to_get_the_secret(monkeypatch):
    monkeypatch.setenv("RAPID_SECRET", hide_credentials({"RAPID_SECRET": "confidential"})["RAPID_SECRET"])
    with pytest.raises(TLSError, match="`rapid run`, set RAPID_SECRET_FILE"):
        Cluster("127.0.0.1:0")


@pytest.mark.slow
async def test_the_secret_reaches_only_the_member(programs, monkeypatch):
    monkeypatch.setenv("RAPID_SECRET", "3f9c1a7be2d84c06a5f17e90b3d2c8a4")
    monkeypatch.setenv("RAPID_ADMIN_TOKEN", "9d41c07e5ab34f68b2e0d97c13a5f6e8")
    member = run(programs, "env | grep ^RAPID_; " + SERVICE)
    await until(lambda: started(member), programs.describe)
    assert {"RAPID_SECRET=", "RAPID_ADMIN_TOKEN="} <= set(member.output.splitlines())


@pytest.mark.slow
async def test_signals_and_the_exit_status_pass_through(programs):
    member = run(programs, SERVICE)
    [[pid, token]] = await until(lambda: started(member), programs.describe)
    assert FencingToken.parse(token).cluster_id == await member.said(r"joined cluster (\S+)")
    member.send_signal(signal.SIGHUP)
    await until(lambda: "reload" in member.output)
    member.terminate()
    assert await member.status() == 3
    assert not is_running(pid)


@pytest.mark.slow
async def test_a_command_that_exits_ends_the_member_with_its_status(programs, tmp_path):
    (tmp_path / "input").write_text("from stdin\n")
    with (tmp_path / "input").open() as stdin:
        member = run(programs, "cat; echo problem >&2; exit 9", stdin=stdin)
    assert await member.status() == 9
    assert member.output == "from stdin\n"
    assert "problem\n" in member.log


@pytest.mark.slow
async def test_a_stopped_member_loses_its_command_and_starts_it_again_later(programs):
    member = run(programs, SERVICE)
    [[pid, _]] = await until(lambda: started(member), programs.describe)
    member.send_signal(signal.SIGSTOP)
    await until(lambda: not is_running(pid))
    member.send_signal(signal.SIGCONT)
    await until(lambda: alive(member), programs.describe)
    assert "its lease was not renewed" in member.log
    member.terminate()
    assert await member.status() == 3


@pytest.mark.slow
async def test_each_shard_has_one_command_and_moves_when_its_member_leaves(programs):
    options = ("--shards", "12", "--admin", "127.0.0.1:0")
    first = run(programs, SERVICE, *options)
    second = run(programs, SERVICE, *options, "--seed", await first.said(r"listening on (\S+)"))
    shards = list(range(12))

    def shards_of(*members):
        return sorted(int(start[2]) for start in alive(*members))

    await until(
        lambda: alive(first) and alive(second) and shards_of(first, second) == shards, programs.describe
    )
    url = await second.said(r"admin endpoint at (\S+)")
    assert await programs.start(*RAPID, "leave", "--admin", url).status() == 0, programs.describe()
    assert await second.status() == 0
    assert not alive(second)
    await until(lambda: shards_of(first) == shards, programs.describe)


@pytest.mark.slow
async def test_with_oldest_the_member_announces_its_age(programs):
    member = run(programs, SERVICE, "--oldest")
    await until(lambda: started(member), programs.describe)
    seed = await member.said(r"listening on (\S+)")
    async with Cluster("127.0.0.1:0", seeds=[seed], settings=Settings.local()) as other:
        assert str(other.view.leader(oldest=True).endpoint) == seed


@pytest.mark.slow
async def test_a_second_signal_kills_a_command_that_ignores_the_first(programs):
    script = 'trap "echo ignored" INT TERM; echo up $$; while :; do sleep 0.1; done'
    member = run(programs, script, "--grace", "5m")
    await until(lambda: started(member), programs.describe)
    member.send_signal(signal.SIGINT)
    await until(lambda: "ignored" in member.output)
    member.send_signal(signal.SIGINT)
    assert await member.status() == 128 + signal.SIGKILL


@pytest.mark.slow
async def test_a_program_that_the_system_refuses_is_named(programs, tmp_path):
    (tmp_path / "broken").write_text("no interpreter line")
    (tmp_path / "broken").chmod(0o755)
    member = programs.start(*RAPID, "run", "--name", "job", "--listen", "127.0.0.1:0", "--", "./broken")
    assert await member.status() == 126
    assert "cannot start './broken': Exec format error" in member.log


COUNTER = """
import os, signal, sys
print("ignores", signal.getsignal(signal.SIGHUP) is signal.SIG_IGN, flush=True)
awaited = [signal.SIGTERM, signal.SIGUSR1, signal.SIGUSR2]
signal.pthread_sigmask(signal.SIG_BLOCK, awaited)
print("up", os.getpid(), flush=True)
while True:
    print(signal.sigwait(awaited).name, flush=True)
"""


async def start_counter(programs, *prefix):
    options = ("--name", "job", "--listen", "127.0.0.1:0", "--settings", "local", "--set", "lease=5")
    member = programs.start(*prefix, *RAPID, "run", *options, "--grace", "1m", sys.executable, "-c", COUNTER)
    [[pid]] = await until(lambda: started(member), programs.describe)
    return member, int(pid)


async def received(member):
    """Return the command's signals. Signals are relayed in order, so SIGUSR2 arrives after all others."""
    member.send_signal(signal.SIGUSR2)
    await until(lambda: "SIGUSR2" in member.output, lambda: member.log)
    return [line for line in member.output.split() if line in ("SIGTERM", "SIGUSR1")]


@pytest.mark.slow
async def test_under_nohup_a_hang_up_ends_nothing(programs):
    member, _ = await start_counter(programs, "nohup")
    member.send_signal(signal.SIGHUP)
    assert await received(member) == []
    assert "ignores True" in member.output


@pytest.mark.slow
@pytest.mark.linux
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGUSR1])
async def test_a_signal_to_all_processes_reaches_the_command_once(programs, number):
    member, pid = await start_counter(programs)
    for each in (member.pid, parent_of(pid), pid):  # the order of systemd
        os.kill(each, number)
    await until(lambda: number.name in member.output)
    assert await received(member) == [number.name]


@pytest.mark.slow
async def test_a_signal_that_misses_the_command_is_passed_on(programs):
    member, pid = await start_counter(programs)
    # as `pkill python` does, if the command is another program
    programs.start("sh", "-c", f"kill {parent_of(pid)} {member.pid}")
    await until(lambda: "SIGTERM" in member.output, programs.describe)


@pytest.mark.parametrize(
    ("arguments", "status", "message"),
    [
        (["--", "no-such-program", "--help"], 127, "cannot start 'no-such-program': No such file"),
        (["--", __file__], 126, "test_run.py': Permission denied"),
        (["--"], 2, "no command given"),
        (["--", "true"], 2, "listen: missing"),
        (["--name", "", "--", "true"], 2, "--name is empty"),
        (["--shards", "0", "--", "true"], 2, "0 shards: expected 1 to"),
        (["--shards", "a,a", "--", "true"], 2, "names a shard twice"),
        (["--grace", "soon", "--", "true"], 2, "'soon': expected a number"),
        (["--grace", "1h", "--", "true"], 2, "'1h': expected 0 to 3000 seconds"),
    ],
)
def test_bad_arguments_are_refused_before_the_member_starts(arguments, status, message, capsys):
    try:
        assert main(["run", "--name", "job", *arguments]) == status
    except SystemExit as exit:
        assert exit.code == status  # noqa: PT017 - argparse exits by itself
    assert message in capsys.readouterr().err


@pytest.mark.slow
async def test_commands_run_during_and_after_a_rollout_of_a_much_longer_lease(programs):
    old = run(programs, SERVICE, "--shards", "16")
    seed = await old.said(r"listening on (\S+)")
    new = run(programs, SERVICE, "--shards", "16", "--seed", seed, "--set", "lease=30")
    await until(lambda: alive(new) and len(alive(old, new)) == 16, programs.describe)
    old.terminate()
    await until(lambda: len(alive(new)) == 16, programs.describe)
