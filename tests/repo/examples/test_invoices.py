"""Three processes of examples/invoices.py lose and double no invoice on a real PostgreSQL server."""

import asyncio
import os
import shutil
import signal
import sys
import tempfile
import time
from contextlib import AsyncExitStack, suppress
from functools import partial
from itertools import count
from pathlib import Path
from uuid import uuid4

import httpx
import pytest

from tests.support.ports import free_endpoints, free_ports
from tests.support.processes import run_command, started, started_on_loop
from tests.support.waiting import until, wait_until

pytestmark = [pytest.mark.postgres, pytest.mark.linux]

ROOT = Path(__file__).parents[3]
CUSTOMERS = 64
WRITERS = 4
SESSIONS = "SELECT application_name FROM pg_stat_activity WHERE"
GATE = """
CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql
AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NEW; END';
CREATE TRIGGER gate BEFORE INSERT ON invoices FOR EACH ROW EXECUTE FUNCTION wait()"""
"""Lets the test hold each transaction between its two tables."""
PGBOUNCER = """[databases]
postgres = host={folder} user=shop pool_size=40
[pgbouncer]
unix_socket_dir = {folder}
auth_type = any
"""


class Trial:
    """The replicas, and clients that repeat each request until some replica accepts it."""

    def __init__(self, stack, http, url, folder):
        self.stack, self.http, self.url, self.folder = stack, http, url, folder
        self.seeds, self.ports, self.processes = free_endpoints(3), free_ports(3), {}
        self.accepted, self.frozen, self.is_writing = {}, None, True

    async def start(self, *replicas):
        for replica in replicas:
            command = sys.executable, "-m", "uvicorn", "examples.invoices:app", "--no-access-log"
            url = f"{self.url}&application_name={replica}"
            given = {
                "RAPID_LISTEN": self.seeds[replica],
                "RAPID_SEEDS": " ".join(self.seeds),
                "DATABASE_URL": url,
            }
            log = self.stack.enter_context((self.folder / f"{replica}.log").open("ab"))
            options = {"cwd": ROOT, "env": os.environ | given, "stderr": log}
            process = started_on_loop(*command, f"--port={self.ports[replica]}", **options)
            self.processes[replica] = await self.stack.enter_async_context(process)
        for replica in replicas:
            await until(lambda replica=replica: self.put(replica, 0, uuid4()), within=90, every=0.5)

    async def stop(self, *replicas, by=signal.SIGTERM):
        for replica in replicas:
            self.processes[replica].send_signal(by)
        for replica in replicas:
            await asyncio.wait_for(self.processes[replica].wait(), 60)

    async def put(self, replica, customer, invoice):
        with suppress(httpx.TransportError):
            url = f"http://127.0.0.1:{self.ports[replica]}/customers/{customer}/invoices/{invoice}?cents=1"
            if (response := await self.http.put(url)).status_code != 503:
                number = response.raise_for_status().json()
                assert self.accepted.setdefault((customer, invoice), number) == number
                return True
        return False

    async def insist(self, customer):
        invoice = uuid4()
        for turn in count(customer):
            if turn % 3 != self.frozen and await self.put(turn % 3, customer, invoice):
                break
            await asyncio.sleep(0.1)

    async def write(self, first):
        for turn in count(first, WRITERS):
            if not self.is_writing:
                return
            await self.insist(turn % CUSTOMERS)
            await asyncio.sleep(0.05)

    async def reach_all(self, after):
        """Add an invoice for every customer, and print how long this took."""
        began = time.monotonic()
        await asyncio.wait_for(asyncio.gather(*map(self.insist, range(CUSTOMERS))), 90)
        print(f"every customer was served {time.monotonic() - began:.1f} s after {after}")

    async def freeze_in_transaction(self, db):
        """Stop an owner that has locked a customer's row, and has not committed."""
        await db.execute(GATE)
        async with db.acquire() as holder, holder.transaction():
            await holder.execute("SELECT pg_advisory_xact_lock(1)")
            name = await until(lambda: db.fetchval(f"{SESSIONS} wait_event = 'advisory'"))
            self.frozen, self.frozen_at = int(name), time.monotonic()
            self.processes[self.frozen].send_signal(signal.SIGSTOP)
        is_idle = "application_name = $1 AND state = 'idle in transaction' AND backend_xid IS NOT NULL"
        await until(lambda: db.fetchval(f"{SESSIONS} {is_idle}", name), "the row stays locked")


@pytest.fixture
def database():
    """Yield the URL of a server on a Unix socket, and a function that crashes and restarts it."""
    found = max(Path("/usr/lib/postgresql").glob("*/bin/pg_ctl"), default=None) or shutil.which("pg_ctl")
    assert found, "PostgreSQL is not installed: run make postgres"
    with tempfile.TemporaryDirectory() as folder:
        if user := "nobody" if os.geteuid() == 0 else None:  # the server refuses to run as root
            shutil.chown(folder, user)
        control = partial(run_command, found, "-D", "data", user=user, cwd=folder, env={"LC_ALL": "C"})
        control("init", "-o", "-U shop -A trust --no-sync")
        restart = partial(control, "restart", "-m", "immediate", "-l", "log", "-o", f"-F -h '' -k {folder}")
        restart()
        try:
            yield f"postgresql://shop@/postgres?host={folder}", restart
        finally:
            control("stop", "-m", "immediate")


@pytest.fixture
def pgbouncer(database):
    """Yield the URL of a PgBouncer in its default mode."""
    if not (found := shutil.which("pgbouncer") or shutil.which("/usr/sbin/pgbouncer")):
        pytest.skip("needs pgbouncer")
    url, _ = database
    folder = Path(url.partition("host=")[2])
    (folder / "pgbouncer.ini").write_text(PGBOUNCER.format(folder=folder))
    with started(found, "-q", "pgbouncer.ini", cwd=folder, user="nobody" if os.geteuid() == 0 else None):
        wait_until((folder / ".s.PGSQL.6432").exists)
        yield f"{url}&port=6432"


async def test_a_reused_connection_has_both_timeouts_behind_pgbouncer(pgbouncer):
    from examples.invoices import TABLES, Shard, create_pool

    async with create_pool(pgbouncer) as pool:
        await pool.execute(TABLES)
        assert await Shard(pool).add(7, str(uuid4()), 1200) == 1
        assert await pool.fetchval("SHOW idle_in_transaction_session_timeout") == "5s"
        assert await pool.fetchval("SHOW statement_timeout") == "3s"


async def connect(url):
    import asyncpg

    return await asyncpg.create_pool(url, min_size=1, max_size=2)


@pytest.mark.timeout(600)
async def test_no_invoice_is_lost_or_doubled_through_restarts_a_kill_and_a_freeze(database, tmp_path):
    url, restart_database = database
    async with AsyncExitStack() as stack:
        http = await stack.enter_async_context(httpx.AsyncClient(timeout=30, trust_env=False))
        trial = Trial(stack, http, url, tmp_path)
        await trial.start(0, 1, 2)
        async with asyncio.TaskGroup() as writers:
            for first in range(WRITERS):
                writers.create_task(trial.write(first))
            await trial.reach_all("the start")

            for replica in range(3):
                await trial.stop(replica)
                await trial.start(replica)
            await trial.reach_all("a rolling restart")
            assert not any("Traceback" in log.read_text() for log in tmp_path.glob("*.log"))

            await trial.stop(0, by=signal.SIGKILL)
            await trial.reach_all("a kill")
            await trial.start(0)
            await trial.reach_all("its restart")

            async with await connect(url) as db:
                await trial.freeze_in_transaction(db)
            await trial.reach_all("a freeze in a transaction")
            assert time.monotonic() < trial.frozen_at + 20
            thawed, trial.frozen = trial.frozen, None
            trial.processes[thawed].send_signal(signal.SIGCONT)
            await trial.reach_all("its end")

            await trial.stop(0, 1, 2, by=signal.SIGKILL)
            await trial.start(0, 1, 2)
            await trial.reach_all("a restart of all")

            await asyncio.to_thread(restart_database)
            await trial.reach_all("a restart of the database")
            trial.is_writing = False

        for customer, invoice in list(trial.accepted)[:20]:
            assert await trial.put(1, customer, invoice)
        await trial.stop(0, 1, 2)
        async with await connect(url) as db:
            rows = await db.fetch("SELECT customer, id, number FROM invoices ORDER BY number")
            lasts = dict(await db.fetch("SELECT id, last FROM customers"))

    print(len(trial.accepted), "invoices were accepted")
    assert trial.accepted.items() <= {(row["customer"], row["id"]): row["number"] for row in rows}.items()
    for customer, last in lasts.items():
        assert [row["number"] for row in rows if row["customer"] == customer] == list(range(1, last + 1))
