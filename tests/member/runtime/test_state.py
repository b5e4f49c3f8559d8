"""Members that keep their state in a file: which of them go on, and what happens when it cannot be saved."""

import asyncio
import re
import sys
from pathlib import Path
from typing import Any

import pytest

import rapid
from rapid import Cluster, Settings, StateFileError
from rapid._member.runtime.state_file import StateFile
from rapid._member.transport.transport import Transport
from rapid.overlay.member import Endpoint, NodeId
from rapid.protocol.durable import DurableState
from rapid.protocol.messages import Message
from rapid.testing import VirtualNetwork, virtual
from tests.support.waiting import until

from .test_state_file import write

ANY = "127.0.0.1:0"
LOCAL = Settings.local()
TRUSTING = Settings.local(detector_window=1000, detector_failures=1000)
"""It does not find out within a test that another member has failed."""


async def member(at: str | Endpoint, path: Path, **options: Any) -> Cluster:
    cluster = Cluster(at, state=path, settings=LOCAL, **options)
    await cluster.start()
    return cluster


async def test_a_member_that_was_closed_goes_on_and_one_that_left_does_not(tmp_path: Path) -> None:
    path = tmp_path / "state"
    first = await member(ANY, path)
    await first.close()
    second = Cluster(first.endpoint, state=path, settings=LOCAL, metadata={"role": "cache"})
    await second.bind()
    assert second.node_id == first.node_id
    view = await second.start()
    assert view == first.view
    # what it is started with now is an update
    await until(lambda: second.me is not None and second.me.metadata == {"role": "cache"})
    assert second.view.cluster_id == first.view.cluster_id
    await second.leave()
    third = await member(first.endpoint, path)
    assert third.node_id != first.node_id
    assert third.view.cluster_id != first.view.cluster_id
    await third.close()


async def saved_id(cluster: Cluster, path: Path) -> NodeId:
    """The node id of the next process at this address. Its port and its file are free again."""
    again = Cluster(cluster.endpoint, state=path, settings=LOCAL)
    await again.bind()
    await again.close()
    return again.node_id


ORDINARY = [None, asyncio.CancelledError(), KeyboardInterrupt(), SystemExit(0)]


@pytest.mark.parametrize("error", ORDINARY, ids=repr)
async def test_the_end_of_the_block_closes_it_without_leaving(
    tmp_path: Path, error: BaseException | None
) -> None:
    async with Cluster(ANY, settings=TRUSTING) as other:
        cluster = await member(ANY, tmp_path / "state", seeds=[other.endpoint])
        await cluster.__aexit__(type(error) if error else None, error, None)
        assert cluster.status.state == "closed"
        assert await saved_id(cluster, tmp_path / "state") == cluster.node_id
        assert other.view.size == 2


async def test_a_call_of_leave_in_the_block_leaves(tmp_path: Path) -> None:
    async with Cluster(ANY, settings=TRUSTING) as other:
        async with Cluster(ANY, seeds=[other.endpoint], state=tmp_path / "state", settings=LOCAL) as cluster:
            await cluster.leave()
        await other.wait_for(predicate=lambda view: view.size == 1, timeout=10)
        assert await saved_id(cluster, tmp_path / "state") != cluster.node_id


async def test_a_member_that_leaves_while_its_block_ends_has_left(tmp_path: Path) -> None:
    async with Cluster(ANY, settings=TRUSTING) as other:
        async with Cluster(ANY, seeds=[other.endpoint], state=tmp_path / "state", settings=LOCAL) as cluster:
            leaving = asyncio.create_task(cluster.leave())
            await asyncio.sleep(0)
        await leaving
        assert await saved_id(cluster, tmp_path / "state") != cluster.node_id


PROGRAM = """
import os, signal, sys
import rapid
from rapid import blocking

_, path, how = sys.argv
cluster = blocking.Cluster("127.0.0.1:0", state=path, settings=rapid.Settings.local())
if how == "SIGTERM":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    with cluster:
        print(cluster.endpoint, cluster.node_id, flush=True)
        os.kill(os.getpid(), signal.SIGTERM)
        signal.pause()
cluster.start()
print(cluster.endpoint, cluster.node_id)
"""


@pytest.mark.parametrize("how", ["SIGTERM", "main returns"])
async def test_the_end_of_the_program_closes_it_without_leaving(tmp_path: Path, how: str) -> None:
    program = await asyncio.create_subprocess_exec(
        sys.executable, "-c", PROGRAM, tmp_path / "state", how, stdout=asyncio.subprocess.PIPE
    )
    output, _ = await program.communicate()
    assert program.returncode == 0
    endpoint, node_id = output.decode().split()
    again = Cluster(endpoint, state=tmp_path / "state", settings=LOCAL)
    await again.bind()
    assert str(again.node_id) == node_id
    await again.close()


async def test_a_restarted_member_has_no_quorum_until_the_others_answer(tmp_path: Path) -> None:
    a = await member(ANY, tmp_path / "a", seeds=[])
    b = await member(ANY, tmp_path / "b", seeds=[a.endpoint])
    await a.wait_for(2, timeout=10)
    await asyncio.gather(a.close(), b.close())
    ran: list[rapid.FencingToken] = []

    async def run(token: rapid.FencingToken) -> None:
        ran.append(token)

    def list_views() -> list[rapid.View]:
        return [change.view for change in changes if isinstance(change, rapid.ViewChange)]

    first = await member(a.endpoint, tmp_path / "a")
    changes: list[rapid.Change] = []
    first.subscribe(changes.append)
    async with rapid.singleton(first, run, name=""):
        await until(lambda: first.status.state == "quorum_lost")
        await asyncio.sleep(0.5)
        assert not ran
        assert first.view == b.view
        second = Cluster(b.endpoint, state=tmp_path / "b", settings=LOCAL, seeds=[a.endpoint])
        assert await second.start() == b.view
        await until(lambda: first.status.state == second.status.state == "healthy")
        await until(lambda: ran and first.view == second.view)
        # later views, such as the one with the singleton's offer, keep every member
        await until(lambda: first.view in list_views())
        for view in list_views():
            assert (view.cluster_id, view.members) == (b.view.cluster_id, b.view.members)
    await asyncio.gather(first.close(), second.close())


@virtual
async def test_one_that_was_removed_meanwhile_joins_again_through_its_seeds(
    network: VirtualNetwork, tmp_path: Path
) -> None:
    async with (
        Cluster(network.address(), settings=LOCAL) as a,
        Cluster(network.address(), seeds=[a.endpoint], settings=LOCAL),
    ):
        c = await member(network.address(), tmp_path / "state", seeds=[a.endpoint])
        await c.close()
        await until(lambda: c.endpoint not in a.view)
        again = await member(c.endpoint, tmp_path / "state", seeds=[a.endpoint])
        await until(lambda: again.view == a.view and again.endpoint in a.view)
        assert again.node_id == c.node_id, "it has kept its seat, since only two voters were left"
        # and that is saved
        await again.close()
        last = Cluster(c.endpoint, state=tmp_path / "state", settings=LOCAL, seeds=[a.endpoint])
        await last.bind()
        assert last.node_id == again.node_id
        await last.close()


async def test_until_it_starts_it_does_not_say_that_it_is_another_process(tmp_path: Path) -> None:
    """A new node id in its answers would have the others remove the member that it goes on as."""
    a = Cluster(ANY, settings=TRUSTING)
    await a.start()
    options: Any = {"seeds": [a.endpoint], "settings": TRUSTING, "state": tmp_path / "state"}
    b = Cluster(ANY, **options)
    await b.start()
    await until(lambda: a.view.size == 2)
    await b.close()
    again = Cluster(b.endpoint, **options)
    await again.bind()
    await until(lambda: again.stats["streams_accepted"] > 0)
    await asyncio.sleep(5 * TRUSTING.probe_interval)
    view = await again.start()
    await asyncio.sleep(5 * TRUSTING.probe_interval)
    assert a.view == view == again.view
    await again.leave()
    await a.leave()


@pytest.mark.parametrize("blocking", [False, True])
async def test_a_file_that_cannot_be_used_is_an_error_of_start(tmp_path: Path, blocking: bool) -> None:
    path = tmp_path / "none" / "state"
    start = Cluster(ANY, state=path).start()
    if blocking:
        start.close()
        start = asyncio.to_thread(rapid.blocking.Cluster(ANY, state=str(path)).start)
    with pytest.raises(StateFileError, match=re.escape(f"{path}: unable to open")):
        await start


async def test_the_state_of_another_address_is_an_error_of_start(tmp_path: Path) -> None:
    write(tmp_path / "state")
    with pytest.raises(StateFileError, match=r"10.0.0.1:7400, .* 127"):
        await member(ANY, tmp_path / "state")


class FullDisk:
    """A disk that gets full after some saves, and the messages that are sent to ``peer`` afterwards."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, room: int) -> None:
        self.room = room
        self.failed = False
        self.peer: Endpoint | None = None
        self.sent: list[Message] = []
        save, send = StateFile.save, Transport.send

        def save_or_fail(file: StateFile, state: DurableState | None) -> None:
            if self.room <= 0:
                self.failed = True
                raise StateFileError("database or disk is full")
            self.room -= 1
            save(file, state)

        def recorded(transport: Transport, to: Endpoint, message: Message) -> None:
            if self.failed and to == self.peer:
                self.sent.append(message)
            send(transport, to, message)

        monkeypatch.setattr(StateFile, "save", save_or_fail)
        monkeypatch.setattr(Transport, "send", recorded)


async def test_a_first_state_that_cannot_be_saved_is_an_error_of_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    FullDisk(monkeypatch, 0)
    cluster = Cluster(ANY, state=tmp_path / "state", settings=LOCAL)
    with pytest.raises(StateFileError, match="disk is full"):
        await cluster.start()
    assert cluster.status.state == "closed"


async def test_a_member_that_cannot_save_sends_nothing_more_and_is_closed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    disk = FullDisk(monkeypatch, 1)
    a = await member(ANY, tmp_path / "state")
    changes = a.changes()
    await anext(changes)
    b = Cluster(ANY, seeds=[a.endpoint], settings=Settings.local(join_timeout=100.0))
    disk.peer = await b.bind()
    joining = asyncio.create_task(b.start())
    with pytest.raises(
        rapid.StateError, match="the member failed: StateFileError.'database or disk"
    ) as failure:
        await anext(changes)
    assert isinstance(failure.value.__cause__, StateFileError)
    await until(lambda: a.status.state == "closed")
    assert disk.sent == []
    assert [record.levelname for record in caplog.records if "port" not in record.message].count("ERROR") == 1
    assert joining.cancel(), "it was not admitted"
    await asyncio.wait([joining])
    await b.close()
    await a.leave()


async def test_a_python_without_sqlite_is_an_error_of_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delitem(sys.modules, "rapid._member.runtime.state_file")
    monkeypatch.setitem(sys.modules, "sqlite3", None)
    with pytest.raises(StateFileError, match="module sqlite3"):
        await Cluster(ANY, state=tmp_path / "state").start()
    async with Cluster(ANY) as without:
        assert without.view.size == 1


def test_what_is_no_path() -> None:
    for given in ("", 5, b"state"):
        options: Any = {"state": given}
        with pytest.raises(rapid.SettingsError, match=f"^state: .*{given!r}"):
            Cluster(ANY, **options)


@virtual
async def test_exclusive_work_has_ended_when_the_next_process_can_go_on_with_the_state(
    network: VirtualNetwork,
    tmp_path: Path,
) -> None:
    running: list[str] = []

    async def run(shard: str, token: rapid.FencingToken) -> None:
        running.append(shard)
        try:
            await asyncio.Event().wait()
        finally:
            running.remove(shard)

    async def drain(shard: str, token: rapid.FencingToken) -> None:
        await asyncio.sleep(0.2)

    async def serve(cluster: Cluster) -> None:
        async with rapid.shards(cluster, ["x"], run, name="", drain=drain):
            await asyncio.Event().wait()

    async with Cluster(network.address(), settings=LOCAL, state=tmp_path / "state") as cluster:
        serving = asyncio.create_task(serve(cluster))
        await until(lambda: running)
    assert not running
    serving.cancel()
    await asyncio.wait([serving])


@virtual
async def test_a_founder_and_its_member_form_a_cluster_again_though_only_one_has_its_state(
    network: VirtualNetwork,
    tmp_path: Path,
) -> None:
    """Nobody can agree any more, and the founder is the only seed."""
    founder = await member(network.address(), tmp_path / "state")
    other = Cluster(network.address(), seeds=[founder.endpoint], settings=LOCAL)
    await other.start()
    await founder.wait_for(2, timeout=10)
    await asyncio.gather(founder.close(), other.close())
    founder = await member(founder.endpoint, tmp_path / "state")
    async with Cluster(other.endpoint, seeds=[founder.endpoint], settings=LOCAL):
        await founder.wait_for(2, timeout=10)
    await founder.close()
