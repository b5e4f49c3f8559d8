"""Rolling upgrades from the last release to this checkout, with real processes that do exclusive work."""

import random
import secrets
import shutil
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import batched
from pathlib import Path

from rapid import Settings
from scripts.releases import COMMITS, LAST
from scripts.uv import BUILD, ROOT, unpack
from tests.real.network import oracle, worker
from tests.real.network.workers import Workers

from . import counting_oracle, counting_worker, serving_oracle

WITHIN = 90.0
"""Seconds to wait for each step."""


def run(*, large, old_python=None):
    """Raise SystemExit unless the cluster and its work survive each upgrade, and the roll-back."""
    old = unpack(COMMITS[LAST])
    kinds = (LargeRoundTrip,) if large else (ProtectedUpgrade, RoundTrip)

    def upgrade(kind):
        for durable, state in (False, "without"), (True, "with"):
            folder = BUILD / f"rolling-{kind.__name__}-{state}-state"
            shutil.rmtree(folder, ignore_errors=True)
            with Workers(folder) as workers:
                outcome = kind(workers, old, ROOT, durable, old_python).run()
            print(f"upgraded from {LAST} {state} state files: {outcome}", flush=True)

    with ThreadPoolExecutor() as threads:  # a round trip mostly waits
        list(threads.map(upgrade, kinds))


class Upgrade:
    """Replaces the members one at a time. A subclass has their program, and judges their work."""

    program = None

    def __init__(self, workers, old, new, durable, old_python=None):
        self._workers = workers
        self._sources = {"old": old, "new": new}
        self._pythons = {"old": old_python or sys.executable, "new": sys.executable}
        self._durable = durable
        self._addresses = []
        self._versions = {}
        """Whether each process is ``old`` or ``new``."""
        # a restarted member needs its port again, and no other program uses the ports of this address
        self._ip = f"127.77.{random.randrange(256)}.1" if sys.platform == "linux" else "127.0.0.1"

    def _begin(self, members):
        for host in range(members):
            self._start(host, "old")
        self._settle("the old cluster")

    def _replace(self, host):
        # a member with a state file stops without leaving, which the others take for a failure
        if self._durable:
            self._workers.record("outage")
        self._end(host)
        self._start(host, "new")
        self._settle(f"the replacement of member {host}")
        self._workers.record("settled")

    def _end(self, host):
        if host not in self._workers.running:
            self._fail(f"member {host} has ended by itself")
        self._workers.terminate(host)
        self._wait(f"the end of member {host}", lambda: host not in self._workers.running)
        self._list_replicas()

    def _start(self, host, version):
        workers, is_new, source = self._workers, host == len(self._addresses), self._sources[version]
        options = {"listen": f"{self._ip}:0" if is_new else self._addresses[host], "seeds": self._addresses}
        options["bootstrap_expect"] = 1  # the members start one by one
        if self._durable:
            options["state"] = str(workers.folder / f"state-{host}.sqlite")
        # each release runs its own copy of the program, which follows its manual and suits its Python
        program = source / Path(self.program).relative_to(ROOT)
        python, options = self._pythons[version], options | self._more_options()
        name = workers.start(host, options, source, lambda _, *arguments: (python, *arguments), program)
        self._versions[name] = version
        self._wait(f"the port of {name}", lambda: (name, "bound") in workers.log.newest)
        bound = workers.log.newest[name, "bound"]
        if bound["library"] != str(source):
            self._fail(f"{name} imported the library from {bound['library']}, not from {source}")
        if is_new:
            self._addresses.append(bound["endpoint"])
        self._list_replicas()
        self._wait(f"a view at {name}", lambda: (name, "view") in workers.log.newest)

    def _more_options(self):
        return {}

    def _list_replicas(self):
        """Write the addresses of the running processes into a file, as a platform would list them."""
        draft = self._workers.folder / "replicas.new"
        draft.write_text("\n".join(self._addresses[host] for host in sorted(self._workers.running)))
        draft.replace(self._workers.folder / "replicas")

    def _settle(self, step):
        works = self._works_from_now()
        self._wait(f"one view and all work after {step}", lambda: self._workers.agree() and works())

    def _works_from_now(self):
        """Return a function that tells whether all work has gone on since now."""
        raise NotImplementedError

    def _require_none(self, problems):
        entries = self._workers.log.entries()
        if len(ids := oracle.cluster_ids(entries)) != 1:
            problems.append(f"the cluster ids were {ids}")
        problems += [
            f"{entry['process']} ended with status {entry['status']}"
            for entry in entries
            if entry["kind"] == "exit" and entry["status"] > 0
        ]
        if problems:
            self._fail("\n".join([f"{len(problems)} problems:", *problems[:20]]))

    def _wait(self, what, condition):
        if not self._workers.wait(WITHIN, condition):
            self._fail(f"waited {WITHIN:g} s for {what}")

    def _fail(self, problem):
        raise SystemExit(f"the rolling upgrade failed; see the logs in {self._workers.folder}\n{problem}")


class RoundTrip(Upgrade):
    """No item has two workers through an upgrade and a roll-back, in which members of both versions crash."""

    program = worker.__file__
    members, at_once = 4, 1

    def run(self):
        members = self.members
        self._begin(members - 1)
        self._start(members - 1, "new")  # with a state file, its node id will outlast its release
        for version, other in ("new", "old"), ("old", "new"):
            for number, hosts in enumerate(batched(range(members)[::-1], self.at_once, strict=False)):
                for host in hosts:
                    self._end(host)
                for host in hosts:
                    self._start(host, version)
                self._settle(f"the replacement of the members {hosts} by {version} ones")
                if number == 1:
                    self._crash(members - 1, version)
                    self._crash(0, other)
        return f"{self._judge()}; {members} members, and back"

    def _crash(self, host, version):
        self._workers.kill(host)
        self._wait(f"the takeover from member {host}", self._works_from_now())
        self._start(host, version)
        self._settle(f"the return of member {host}")

    def _judge(self):
        entries = self._workers.log.entries()
        problems = [str(overlap) for overlap in oracle.find_overlaps(entries)]
        terms = [term for terms in oracle.find_terms(entries).values() for term in terms]
        old, new = ([t for t in terms if self._versions[t.process] == version] for version in ("old", "new"))
        if not any(a.first < b.last and b.first < a.last for a in old for b in new):
            problems.append("the two versions never worked at the same time")
        self._require_none(problems)
        return f"one cluster id, {len(old)} old and {len(new)} new terms of work, no overlap"

    def _works_from_now(self):
        began = time.monotonic()

        def works():
            # at_work looks one second back, and the work in an earlier view must not count
            views = [entry["t"] for (_, kind), entry in self._workers.log.newest.items() if kind == "view"]
            return time.monotonic() > max(began, *views) + 1 and self._workers.at_work()

        return works


class LargeRoundTrip(RoundTrip):
    """The same with enough members for the convergecast tree."""

    members, at_once = Settings().full_mesh_limit + 4, 4


class StatefulUpgrade(Upgrade):
    """Shards keep their state and answer every call, and a schedule runs each tick once."""

    program = counting_worker.__file__
    oracles = (counting_oracle,)
    outcome = "{answered} calls without a failure or lost state, {tick} ticks once each"

    def run(self):
        members = 4
        self._begin(members)
        # the first member goes twice, so that a new one hands state to old ones, and again among new ones
        for host in (0, *range(members), 0):
            self._replace(host)
        # the logs are read one after the other, so only the entries before this moment are complete
        until = time.monotonic()
        entries = [entry for entry in self._workers.log.entries() if entry["t"] < until]
        problems = [problem for each in self.oracles for problem in each.find_problems(entries)]
        untried = [line for each in self.oracles for line in each.find_untried(entries, self._versions)]
        self._require_none(problems + untried)
        return self.outcome.format_map(Counter(entry["kind"] for entry in entries))

    def _works_from_now(self):
        began = time.monotonic()

        def works():
            recent = [entry for entry in self._workers.log.entries() if entry["t"] > began]
            handled = [entry for entry in recent if entry["kind"] == "handled"]
            owners = {entry["item"]: entry["process"] for entry in handled}
            return (
                len(owners) == len(counting_worker.SHARDS)
                and len(set(owners.values())) == len(self._workers.running)
                and any(entry["kind"] == "tick" for entry in recent)
            )

        return works


class ServingUpgrade(StatefulUpgrade):
    """Beside that, each lock has one holder, no message is lost, and WebSockets reach their owners."""

    program = str(Path(__file__).with_name("serving_worker.py"))
    oracles = (counting_oracle, serving_oracle)
    outcome = (
        StatefulUpgrade.outcome + ", {acquired} grants of locks without an overlap or a loss, "
        "{heard} messages in order and without a gap, {echoed} echoes over WebSockets"
    )

    def _works_from_now(self):
        began, counts = time.monotonic(), super()._works_from_now()

        def works():
            entries, processes = (
                self._workers.log.entries(),
                [name for name, _ in self._workers.running.values()],
            )
            return serving_oracle.is_working(entries, [e for e in entries if e["t"] > began], processes)

        return lambda: counts() and works()


class ProtectedUpgrade(ServingUpgrade):
    """The same with a shared secret. Members without state files also have a witness."""

    def run(self):
        (self._workers.folder / "secret").write_text(secrets.token_hex(32))
        outcome = f"{super().run()}; with a secret"
        if self._durable:
            return outcome
        self._lose_majority()
        return f"{outcome} and a witness"

    def _more_options(self):
        files = {"secret": "secret"} | ({} if self._durable else {"witness": "replicas"})
        return {option: str(self._workers.folder / name) for option, name in files.items()}

    def _begin(self, members):
        super()._begin(members)
        if self._gives_status() or not self._gives_status("--secret-file", self._workers.folder / "secret"):
            self._fail("rapid status must reach the old members with their secret, and only with it")

    def _gives_status(self, *options):
        command = [sys.executable, "-m", "rapid", "status", "--timeout", "20", self._addresses[0], *options]
        done = subprocess.run(
            command, cwd=self._sources["new"], capture_output=True, timeout=WITHIN, check=False
        )
        return done.returncode in (0, 1) and bool(done.stdout)

    def _lose_majority(self):
        """Leave one member of each version alive, without a majority. The witness must let them go on."""
        self._end(1)
        self._start(1, "old")
        self._settle("the return of an old member")
        for host in range(2, len(self._addresses)):
            self._workers.kill(host)
        self._list_replicas()
        self._wait("a new cluster of the survivors", self._workers.agree)
        self._wait("their work", StatefulUpgrade._works_from_now(self))
