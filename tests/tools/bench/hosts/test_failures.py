"""Each failure names the host and the cause. The fixture ``lab`` checks that nothing is left behind."""

import os
import signal
from pathlib import Path

import pytest

from rapid._tools.bench.network import between
from rapid._tools.bench.runs import load
from rapid._tools.bench.store import INTERRUPTED, OK, SPOILED, Store

from .lab import SMALL_DISK, Benchmark, Lab, create_key, wait_until

pytestmark = pytest.mark.many_hosts

BOOTSTRAP = "bootstrap --nodes 4 --runs 1 --settle 0"
IDLE = "idle --nodes 4 --runs 1 --settle 0 --window 3600"
LOSS = "loss-out --nodes 4 --runs 1 --settle 0 --fault 3600"


def outcomes(benchmark: Benchmark) -> list[str]:
    with Store(benchmark.db) as store:
        runs = list(load(store))
    assert [run.counts for run in runs] == [run.outcome == OK for run in runs]
    return [run.outcome for run in runs]


def fill(file: Path) -> None:
    room = os.statvfs(file.parent)
    with file.open("wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, room.f_bavail * room.f_frsize)


def test_a_malformed_inventory(lab: Lab, tmp_path: Path) -> None:
    broken = lab.inventory().replace("host3:\n      ansible_host:", "host3:")
    output = lab.start(BOOTSTRAP, tmp_path, broken).finish(2)
    assert "invalid inventory hosts.yml" in output
    assert "10.77.0.3" in output


def test_every_unusable_host_is_named_with_its_cause(lab: Lab, tmp_path: Path) -> None:
    create_key(tmp_path / "wrong")
    lab.servers[3].power_off()
    known = lab.directory / "known_hosts"
    known.write_text(known.read_text().replace(lab.servers[4].public_key, lab.servers[0].public_key))
    inventory = lab.inventory(
        host2={"ansible_ssh_private_key_file": "wrong"},
        host3={"ansible_python_interpreter": "/usr/bin/no-python"},
        host6={"rapid_directory": "/nowhere"},
    )
    benchmark = lab.start(BOOTSTRAP, tmp_path, inventory)
    causes = dict(line.split(": ", 2)[1:] for line in benchmark.finish(2).splitlines() if ": host " in line)
    assert list(causes) == [f"host host{number}" for number in range(2, 7)]
    assert "Permission denied (publickey)" in causes["host host2"]
    assert "Python is missing" in causes["host host3"]
    assert "Connection refused" in causes["host host4"]
    assert "Host key verification failed" in causes["host host5"]
    assert "cannot create a directory in /nowhere" in causes["host host6"]
    assert outcomes(benchmark) == []


def test_hosts_that_cannot_reach_each_other(lab: Lab, tmp_path: Path) -> None:
    lab.network.drop(*between([lab.servers[0].host], [lab.servers[1].host]))
    assert "host host1: cannot reach host host2" in lab.start(BOOTSTRAP, tmp_path, lab.inventory(2)).finish(2)


def test_a_full_disk_before_and_in_a_run(lab: Lab, tmp_path: Path) -> None:
    inventory = lab.inventory(2, host2={"rapid_directory": SMALL_DISK})
    filler = lab.servers[1].path(f"{SMALL_DISK}/filler")
    fill(filler)
    assert "host host2: the disk is full" in lab.start(BOOTSTRAP, tmp_path, inventory).finish(2)
    filler.unlink()
    benchmark = lab.start("idle --nodes 4 --runs 2 --settle 0 --window 6", tmp_path, inventory)
    benchmark.wait_for("run 1: idle")
    fill(filler)
    output = benchmark.finish(2)
    filler.unlink()
    assert "run 1: spoiled: host host2: the disk is full" in output
    assert outcomes(benchmark) == [SPOILED]


def test_a_host_dies_in_a_run_and_the_benchmark_resumes(lab: Lab, tmp_path: Path) -> None:
    arguments, dying = "idle --nodes 4 --runs 3 --settle 0 --window 4", lab.servers[1]
    benchmark = lab.start(arguments, tmp_path, lab.inventory(2))
    benchmark.wait_for("run 2: idle")
    dying.power_off()
    output = benchmark.finish(2)
    assert "run 2: spoiled: host host2: lost" in output
    assert "continue with --resume" in output
    assert "host host2: cannot confirm the removal of /var/tmp/rapid-bench-" in output
    assert outcomes(benchmark) == [OK, SPOILED]
    assert lab.traces() == dying.traces() != []
    dying.boot()
    resumed = lab.start(f"{arguments} --resume", tmp_path, lab.inventory(2))
    assert "1 already stored, 2 ok" in resumed.finish()
    assert outcomes(resumed) == [OK, SPOILED, OK, OK]


def test_a_killed_worker_is_replaced_and_its_traces_are_removed(lab: Lab, tmp_path: Path) -> None:
    benchmark = lab.start("loss-out --nodes 4 --runs 2 --settle 0 --fault 5", tmp_path, lab.inventory(2))
    benchmark.wait_for("run 1: 80 % loss")
    (faulty,) = (server for server in lab.servers if server.rules())
    # a stopped member does not notice the end of its input
    os.kill(min(faulty.members()), signal.SIGSTOP)
    (worker,) = (pid for pid, command in faulty.processes().items() if command.startswith("python3 -E"))
    os.kill(worker, signal.SIGKILL)
    assert f"run 1: spoiled: host {faulty.name}: lost" in benchmark.finish(1)
    assert outcomes(benchmark) == [SPOILED, OK]


def test_a_member_that_the_system_kills_spoils_the_run(lab: Lab, tmp_path: Path) -> None:
    benchmark = lab.start(IDLE, tmp_path, lab.inventory(2))
    benchmark.wait_for("run 1: idle")
    os.kill(min(lab.servers[1].members()), signal.SIGKILL)
    assert "spoiled: host host2: the system killed 10.77.0.2:" in benchmark.finish(1)


def test_a_clock_that_jumps_spoils_the_run(lab: Lab, tmp_path: Path) -> None:
    inventory = lab.inventory(1, host1=lab.servers[0].skew_clock(0))
    benchmark = lab.start("idle --nodes 3 --runs 1 --settle 0 --window 5", tmp_path, inventory)
    benchmark.wait_for("run 1: idle")
    lab.servers[0].skew_clock(-3)
    assert "spoiled: host host1: its clock jumped by -" in benchmark.finish(1)


def test_a_host_that_is_cut_off_cleans_up_by_itself(lab: Lab, tmp_path: Path) -> None:
    benchmark = lab.start(LOSS, tmp_path, lab.inventory(2))
    benchmark.wait_for("80 % loss")
    (faulty,) = (server for server in lab.servers if server.rules())
    lab.network.drop(*between([faulty.host], [lab.controller]))
    benchmark.wait_for(f"spoiled: host {faulty.name}: lost: no answer")
    # only the SSH server's own session waits for the network
    wait_until(
        lambda: all(trace.startswith("sshd") for trace in faulty.traces()), "traces are left", within=40
    )
    benchmark.finish(1)
    faulty.power_off()
    assert outcomes(benchmark) == [SPOILED]


def test_ctrl_c_in_a_fault_stores_the_run_and_fetches_the_logs(lab: Lab, tmp_path: Path) -> None:
    benchmark = lab.start(LOSS, tmp_path, lab.inventory(2))
    benchmark.wait_for("80 % loss")
    assert sum("numgen" in server.rules() for server in lab.servers) == 1
    benchmark.interrupt()
    benchmark.finish(130)
    lab.assert_clean(1)
    assert outcomes(benchmark) == [INTERRUPTED]
    assert len(list(tmp_path.glob("bench-logs/*/*.log"))) == 4


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=["ctrl-c", "killed"])
def test_the_controller_ends_while_ansible_copies(number: signal.Signals, lab: Lab, tmp_path: Path) -> None:
    benchmark = lab.start(BOOTSTRAP, tmp_path, lab.inventory(2))
    wait_until(lambda: list(lab.servers[0].directory.glob("var/*/ansible-tmp-*")), "Ansible does not copy")
    os.killpg(benchmark.process.pid, number)
    benchmark.finish(130 if number == signal.SIGINT else -number)
    lab.assert_clean(30)


def test_the_controller_is_killed_in_a_fault(lab: Lab, tmp_path: Path) -> None:
    benchmark = lab.start(LOSS, tmp_path, lab.inventory(2))
    benchmark.wait_for("80 % loss")
    benchmark.process.kill()
    lab.assert_clean(30)
