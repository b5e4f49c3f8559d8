"""The recipe of the placement page, as printed, on five hosts that share no folder."""

import secrets
import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack

import pytest

from rapid._tools.bench.network import Network
from tests.repo.docs.blocks import ROOT, python

SHARDS, MEMBERS, FAILOVER = 1000, 5, 8.0
(RECIPE,) = [
    block.code for block in python(ROOT / "docs/guides/placement.md") if "placed_shards(" in block.code
]
WITH_LOG = (
    "import logging, runpy, sys; logging.basicConfig(level='INFO', format=sys.argv[1] + ' %(message)s'); "
    "runpy.run_path('recipe.py', run_name='__main__')"
)


class Output:
    """Follows the one file that all members append to, whose lines are therefore in the order of time."""

    def __init__(self, file):
        self._file, self._rest = file, ""
        self.terms = {}
        """The view and the member of each shard's newest term."""
        self.starts = Counter()
        self.leader = None
        self.log = []

    def wait(self, condition, seconds):
        deadline = time.monotonic() + seconds
        while not condition():
            assert time.monotonic() < deadline, "\n".join([str(self.counts()), *self.log[-40:]])
            time.sleep(0.05)
            *lines, self._rest = (self._rest + self._file.read()).split("\n")
            for line in lines:
                self._read(line)

    def _read(self, line):
        match line.split():
            case [member, "works", "on", shard, "since", "view", version]:
                term, newest = (int(version), member), self.terms.get(shard, (-1, None))
                assert term == newest or term[0] > newest[0], f"{shard} ran twice: {term} after {newest}"
                self.starts[shard] += member != newest[1]
                self.terms[shard] = term
            case [member, "a", "plan", "was", "published", *_]:
                self.leader = member
                self.log.append(line)
            case _:
                self.log.append(line)

    def counts(self):
        return Counter(member for _, member in self.terms.values())


def test_the_recipe_has_at_most_twenty_lines():
    assert len([line for line in RECIPE.splitlines() if line]) <= 20


@pytest.mark.network
@pytest.mark.timeout(300)
def test_only_the_shards_of_a_killed_leader_move(rights, tmp_path, monkeypatch):
    monkeypatch.setenv("RAPID_SECRET", secrets.token_hex(32))
    with Network(MEMBERS) as network, ExitStack() as stack:
        shared = stack.enter_context((tmp_path / "output").open("a"))
        output = Output(stack.enter_context((tmp_path / "output").open()))
        members, seeds = {}, [f"{host.address}:7400" for host in network.hosts[:3]]
        for host in network.hosts:
            listen, folder = f"{host.address}:7400", tmp_path / str(host.address)
            folder.mkdir()
            (folder / "recipe.py").write_text(RECIPE)
            # isolated mode, since PYTHONUNBUFFERED would split each line into two writes
            command = host.command(sys.executable, "-I", "-c", WITH_LOG, listen, *seeds)
            process = members[listen] = subprocess.Popen(command, cwd=folder, stdout=shared, stderr=shared)
            stack.enter_context(process)
            stack.callback(process.kill)
            if len(members) > 1:  # a majority of the seeds founds the cluster
                output.wait(lambda: len(output.counts()) == len(members), 60)
        output.wait(lambda: list(output.counts().values()) == [SHARDS // MEMBERS] * MEMBERS, 60)
        leader, starts = output.leader, output.starts.copy()
        orphans = {shard for shard, (_, member) in output.terms.items() if member == leader}

        members[leader].kill()
        killed = time.monotonic()
        output.wait(lambda: leader not in output.counts(), 60)
        seconds = time.monotonic() - killed
        print(f"all shards had a worker again after {seconds:.1f} s")
        output.wait(lambda: time.monotonic() > killed + seconds + 3, 60)  # a stray worker prints each second

        assert output.leader != leader
        assert output.starts - starts == Counter(orphans)
        assert seconds <= FAILOVER
