"""Calls between real transports on loopback: what arrives, and what each error promises."""

import asyncio
import gc
import os
import threading
import time
import tracemalloc
from collections import Counter
from collections.abc import AsyncIterator, Coroutine
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from rapid._base.grpc_import import grpc
from rapid._member.process.loop_thread import loop_thread
from rapid._member.transport.calls import PAYLOAD_LIMIT, Calls
from rapid._member.transport.calls import caller as calls_caller
from rapid._member.transport.calls import service as call_service
from rapid._member.transport.calls.frames import NODE_ID, SENDER, Inbox
from rapid._member.transport.streams import CALLS_METHOD
from rapid._member.transport.tls import TLS
from rapid._member.transport.transport import Transport
from rapid.errors import CallError, NotExecuted, OutcomeUnknown, Overloaded, ServiceAbsent, StateError
from rapid.overlay.member import Endpoint, Member, NodeId
from rapid.protocol.messages import Restarted
from rapid.settings import Settings
from tests.member.transport.authority import CertificateAuthority
from tests.member.transport.test_slow_connections import copy
from tests.support.processes import run_python
from tests.support.waiting import until


class Peer:
    """A transport with calls, and a service "echo" that records its requests and waits for ``gate``."""

    def __init__(self, group: Group, transport: Transport, messages: list[Any]) -> None:
        self.transport, self.stats, self.me, self.messages = (
            transport,
            transport.stats,
            transport.me,
            messages,
        )
        self.node_id = NodeId(os.urandom(16))
        self.calls = Calls(transport, lambda: group, lambda: self.node_id)
        self.handled: list[bytes] = []
        self.gate = asyncio.Event()
        self.gate.set()
        self.stop = self.calls.serve("echo", self._echo)

    async def _echo(self, sender: Endpoint, payload: bytes) -> bytes:
        self.handled.append(payload)
        await self.gate.wait()
        return payload

    def call(self, to: Peer, payload: bytes = b"x", timeout: float = 30) -> asyncio.Task[bytes]:
        return asyncio.create_task(self.calls.request(to.me, "echo", payload, timeout))

    @property
    def held(self) -> tuple[int, int]:
        budget = self.calls._server.services[b"echo"].budget
        return budget.calls, budget.size


class Group:
    """Makes peers, and is their view."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.members: dict[Endpoint, Member] = {}
        self.peers: list[Peer] = []

    def member(self, endpoint: Endpoint) -> Member | None:
        return self.members.get(endpoint)

    async def run(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(coroutine, self.loop))

    async def add(self, tls: TLS | None = None, settings: Settings | None = None) -> Peer:
        messages: list[Any] = []

        async def start() -> Transport:
            transport = Transport(
                settings or Settings(), lambda got, _: messages.extend(got), lambda *_: None, Counter(), tls
            )
            await transport.serve(await transport.bind(Endpoint("127.0.0.1", 0)))
            return transport

        peer = Peer(self, await self.run(start()), messages)
        self.members[peer.me] = Member(peer.me, peer.node_id)
        self.peers.append(peer)
        return peer


@pytest.fixture
async def group() -> AsyncIterator[Group]:
    made = Group(loop_thread().enter())
    try:
        yield made
    finally:
        for peer in made.peers:
            peer.gate.set()
            await made.run(peer.transport.close())
        loop_thread().leave()


async def test_requests_of_all_sizes_get_their_own_responses(group: Group) -> None:
    a, b = await group.add(), await group.add()
    payloads = [os.urandom(size) for size in (3 << 20, 0, 1, 70_000, *range(2, 300))]
    for to in (b, a):
        assert await asyncio.gather(*(a.call(to, payload) for payload in payloads)) == payloads
        assert sorted(to.handled) == sorted(payloads)
        assert to.held == (0, 0)


async def test_a_payload_that_fills_a_frame_arrives_as_bytes(group: Group) -> None:
    a, b = await group.add(), await group.add()
    assert (type(await a.call(b, bytes(1_000_000))), type(b.handled[0])) == (bytes, bytes)


async def test_an_idle_link_does_not_keep_its_last_response(group: Group) -> None:
    a, b = await group.add(), await group.add()
    tracemalloc.start()
    try:
        await a.call(b, bytes(8_000_000))
        b.handled.clear()
        await until(lambda: tracemalloc.get_traced_memory()[0] < 2_000_000, "the payloads to be freed")
    finally:
        tracemalloc.stop()


async def test_the_handler_learns_the_sender_and_runs_on_its_own_loop(group: Group) -> None:
    a, b = await group.add(), await group.add()
    loop = asyncio.get_running_loop()

    async def who(sender: Endpoint, payload: bytes) -> bytes:
        return f"{sender} {asyncio.get_running_loop() is loop}".encode()

    b.calls.serve("who", who)
    from_thread = asyncio.to_thread(asyncio.run, a.calls.request(b.me, "who", b"", 30))
    assert await from_thread == f"{a.me} True".encode()
    with pytest.raises(StateError, match="already serves 'who'"):
        b.calls.serve("who", who)


async def test_bad_payloads_are_refused_at_once(group: Group) -> None:
    a = await group.add()
    with pytest.raises(ValueError, match="the limit is"):
        await a.call(a, bytes(PAYLOAD_LIMIT + 1))
    with pytest.raises(TypeError, match="expected bytes"):
        await a.call(a, "text")
    assert not a.handled


async def test_only_members_may_call(group: Group) -> None:
    a, b = await group.add(), await group.add()
    await a.call(b, b"as a member")
    member = group.members.pop(a.me)
    with pytest.raises(NotExecuted, match="not in its view"):
        await a.call(b, b"on the open stream")
    group.members[a.me] = member
    a.node_id = NodeId(b"another process!")
    with pytest.raises(NotExecuted, match="not in its view"):
        await a.call(b, b"on a new stream")
    assert b.handled == [b"as a member"]
    assert b.stats["rejected:call_of_non_member"] == 2
    group.members[a.me] = Member(a.me, a.node_id)
    assert await a.call(b, b"rejoined") == b"rejoined"


async def test_calls_use_the_members_tls(group: Group, tmp_path: Path) -> None:
    ours, theirs = CertificateAuthority(tmp_path / "ours"), CertificateAuthority(tmp_path / "theirs", "other")
    tls = ours.tls(verify_address=True)
    a, b = await group.add(tls), await group.add(tls)
    assert await a.call(b) == b"x"
    for outsider in (await group.add(), await group.add(theirs.tls())):
        with pytest.raises(NotExecuted):
            await outsider.call(b)
    misnamed = await group.add(tls)
    misnamed.transport._me = Endpoint("127.0.0.9", 1)
    group.members[misnamed.transport.me] = Member(misnamed.transport.me, misnamed.node_id)
    with pytest.raises(NotExecuted, match="not the sender"):
        await misnamed.call(b)
    assert b.handled == [b"x"]


async def test_a_call_that_reaches_no_handler_is_not_executed(group: Group) -> None:
    a, stopped, without, gone = [await group.add() for _ in range(4)]
    stopped.stop()
    without.transport.calls = None
    await group.run(gone.transport.close())
    for peer, reason in ((stopped, "does not offer 'echo'"), (without, "serves no calls"), (gone, "refused")):
        with pytest.raises(NotExecuted, match=reason) as raised:
            await a.call(peer)
        assert (raised.type is ServiceAbsent) == (peer is not gone)
    with pytest.raises(NotExecuted, match="this member is closed"):
        await gone.call(a)
    await until(lambda: a.stats["calls_not_executed"] == 3)


@pytest.mark.parametrize(
    ("outcome", "error"),
    [
        (NotExecuted("not mine"), NotExecuted),
        (KeyError("bug"), OutcomeUnknown),
        (asyncio.CancelledError(), OutcomeUnknown),
        ("text", OutcomeUnknown),
    ],
)
async def test_only_a_refusal_by_the_handler_is_safe_to_repeat(
    group: Group, outcome: Any, error: Any
) -> None:
    a, b = await group.add(), await group.add()

    async def fail(sender: Endpoint, payload: bytes) -> Any:
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome

    b.calls.serve("fail", fail)
    with pytest.raises(error):
        await a.calls.request(b.me, "fail", b"", 30)


async def test_a_timeout_tells_whether_the_request_was_sent(group: Group) -> None:
    a, b = await group.add(), await group.add()
    await a.call(b, b"first")
    b.gate.clear()
    outcomes = {}
    for n in range(60):
        payload = b"%d" % n
        with pytest.raises((NotExecuted, OutcomeUnknown)) as raised:
            await a.call(b, payload, timeout=0.3 if n == 0 else 0)
        outcomes[payload] = raised.type
    b.gate.set()
    await a.call(b, b"last")
    assert set(b.handled) - {b"first", b"last"} <= {
        p for p, kind in outcomes.items() if kind is OutcomeUnknown
    }


async def test_a_request_that_timed_out_before_the_connection_is_never_sent(
    group: Group, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = await group.add(), await group.add()
    resolved = asyncio.Event()

    async def resolve(_: object, host: str, __: float) -> tuple[str]:
        await resolved.wait()
        return (host,)

    monkeypatch.setattr(calls_caller, "resolve", resolve)
    cancelled = a.call(b, b"cancelled")
    with pytest.raises(NotExecuted, match="could not be sent"):
        await a.call(b, b"late", timeout=0.01)
    cancelled.cancel()
    await asyncio.wait([cancelled])
    group.loop.call_soon_threadsafe(resolved.set)
    await a.call(b, b"in time")
    assert b.handled == [b"in time"]


async def test_a_broken_connection_leaves_the_outcome_unknown_and_nothing_is_resent(group: Group) -> None:
    a, b = await group.add(), await group.add()
    b.gate.clear()
    call = a.call(b, b"once")
    await until(lambda: b.handled)
    group.loop.call_soon_threadsafe(next(iter(b.calls._server.streams))._end)
    with pytest.raises(OutcomeUnknown):
        await call
    b.gate.set()
    await a.call(b, b"next")
    assert b.handled == [b"once", b"next"]
    assert b.held == (0, 0)


async def test_a_member_that_closes_says_which_calls_it_did_not_execute(group: Group) -> None:
    a, b = await group.add(), await group.add()
    b.gate.clear()
    running = a.call(b, b"running")
    await until(lambda: b.handled)
    # its next frame arrives after it has begun to close
    stream = next(iter(b.calls._server.streams))
    stream._receive = lambda frame: stream.close()
    with pytest.raises(NotExecuted, match="closed the connection first"):
        await a.call(b, b"too late")
    with pytest.raises(OutcomeUnknown, match="while the handler ran"):
        await running
    assert b.handled == [b"running"]


async def test_responses_that_are_ready_are_sent_before_a_member_closes(group: Group) -> None:
    a, b = await group.add(), await group.add()
    b.gate.clear()
    call = a.call(b, bytes(300_000))
    await until(lambda: b.handled)
    b.gate.set()
    await asyncio.wait(b.calls._server.services[b"echo"]._tasks)
    await group.run(b.transport.close())
    assert await call == bytes(300_000)


@pytest.mark.parametrize(
    ("module", "limit", "value"),
    [
        (calls_caller, "CALLER_CALLS_LIMIT", 3),
        (calls_caller, "CALLER_BYTES_LIMIT", 300_000),
        (call_service, "RECEIVER_CALLS_LIMIT", 3),
        (call_service, "RECEIVER_BYTES_LIMIT", 300_000),
    ],
)
@pytest.mark.parametrize("local", [False, True])
async def test_a_full_service_refuses_calls_and_holds_up_nothing_else(
    group: Group, monkeypatch: pytest.MonkeyPatch, module: object, limit: str, value: int, local: bool
) -> None:
    monkeypatch.setattr(module, limit, value)
    a = await group.add()
    b = a if local else await group.add()

    async def other(sender: Endpoint, payload: bytes) -> bytes:
        return b"other"

    b.calls.serve("other", other)
    b.gate.clear()
    admitted = [a.call(b, bytes(100_000)) for _ in range(3)]
    await until(lambda: len(b.handled) == 3)
    with pytest.raises(Overloaded, match="the limits are"):
        await a.call(b, bytes(100_000))
    assert await a.calls.request(b.me, "other", b"", 30) == b"other"
    group.loop.call_soon_threadsafe(a.transport.send, b.me, Restarted(a.me, a.node_id))
    await until(lambda: b.messages)
    b.gate.set()
    await asyncio.gather(*admitted)
    assert await a.call(b) == b"x"
    assert len(b.handled) == 4
    assert b.held == (0, 0)


async def test_idle_connections_give_way_at_the_limit(group: Group) -> None:
    a, b, c = [await group.add() for _ in range(3)]
    b.transport.capacity = b.transport.capacity._replace(calls=1)
    for peer in (a, c):
        assert await peer.call(b) == await b.call(peer) == b"x"
    assert b.stats["streams_evicted_inbound"] == b.stats["streams_evicted_outbound"] == 1
    b.gate.clear()
    busy = c.call(b)
    await until(lambda: len(b.handled) == 3 and a.calls._links[b.me].ended)
    with pytest.raises(Overloaded, match="too many members"):
        await a.call(b)
    b.gate.set()
    await busy


@pytest.mark.parametrize("named", [False, True])
async def test_garbage_ends_its_stream_only(group: Group, named: bool) -> None:
    a, b = await group.add(), await group.add()
    metadata = ((SENDER, str(a.me).encode()), (NODE_ID, bytes(a.node_id))) if named else ()

    async def send_garbage() -> None:
        async with grpc.aio.insecure_channel(str(b.me), [("grpc.enable_http_proxy", 0)]) as channel:
            await channel.stream_stream(CALLS_METHOD)(iter([b"garbage"]), metadata=metadata).code()

    await group.run(send_garbage())
    assert b.stats["malformed:call"] == 1
    assert await a.call(b) == b"x"


def test_a_member_without_calls_does_not_import_them() -> None:
    program = (
        "import sys, rapid.blocking\n"
        "with rapid.blocking.Cluster('127.0.0.1:0'):\n"
        "    print([name for name in sys.modules if name.startswith('rapid._member.transport.call')])"
    )
    done = run_python("-c", program)
    assert done.stdout.strip() == "[]"


async def test_a_closing_stream_starts_no_call(group: Group) -> None:
    a, b = await group.add(), await group.add()
    await a.call(b, b"before")
    stream = next(iter(b.calls._server.streams))
    stream._outbox.pack = lambda: b""  # the caller does not hear of the close
    group.loop.call_soon_threadsafe(stream.close)
    with pytest.raises(CallError):
        await a.call(b, b"after")
    assert b.handled == [b"before"]


async def test_a_failed_call_is_freed_without_the_garbage_collector(group: Group) -> None:
    """Its traceback holds the payload, and a caller under overload fails faster than the collector runs."""

    class Payload(bytes):
        def __del__(self) -> None:
            freed.append(True)

    freed: list[bool] = []
    a = await group.add()
    gc.disable()
    try:
        with suppress(NotExecuted):
            await a.calls.request(a.me, "absent", Payload(b"x"), 30)
        await until(lambda: freed)
    finally:
        gc.enable()


async def test_a_large_call_takes_few_frames(group: Group, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = await group.add(), await group.add()
    await a.call(b)
    frames: Counter[object] = Counter()
    unpack = Inbox.unpack
    monkeypatch.setattr(Inbox, "unpack", lambda inbox, frame: frames.update([inbox]) or unpack(inbox, frame))
    assert await a.call(b, bytes(3_000_000)) == bytes(3_000_000)
    assert list(frames.values()) == [3, 3]
    with pytest.raises(ServiceAbsent):
        await a.calls.request(b.me, "absent", b"", 30)


async def test_a_notice_runs_its_handler_and_gets_no_reply(group: Group) -> None:
    a, b = await group.add(), await group.add()
    await a.call(b, b"first")
    replies: list[Any] = []
    outbox = next(iter(b.calls._server.streams))._outbox
    put = outbox.put
    outbox.put = lambda message: (replies.append(message), put(message))
    for service in ("absent", "echo"):
        a.calls.notify(b.me, service, b"notice")
    await a.call(b, b"last")
    assert (b.handled, len(replies), b.held) == ([b"first", b"notice", b"last"], 1, (0, 0))


async def test_a_handlers_own_words_do_not_make_its_service_absent(group: Group) -> None:
    a, b = await group.add(), await group.add()

    async def refuse(sender: Endpoint, payload: bytes) -> bytes:
        raise ServiceAbsent("it does not offer tea")

    b.calls.serve("refuse", refuse)
    with pytest.raises(NotExecuted) as raised:
        await a.calls.request(b.me, "refuse", b"", 30)
    assert raised.type is NotExecuted


async def test_a_local_call_needs_no_other_thread_and_is_counted(group: Group) -> None:
    a, go_on = await group.add(), threading.Event()
    group.loop.call_soon_threadsafe(go_on.wait, 30)
    try:
        assert await a.call(a, timeout=5) == b"x"
    finally:
        go_on.set()
    assert (a.stats["calls_sent"], a.stats["calls_received"], a.held) == (1, 1, (0, 0))


async def test_local_and_remote_callers_on_many_threads_share_one_budget(group: Group) -> None:
    a, b = await group.add(), await group.add()

    async def call(caller: Peer) -> None:
        await asyncio.gather(*(caller.call(a) for _ in range(200)))

    await asyncio.gather(call(a), call(b), *(asyncio.to_thread(asyncio.run, call(a)) for _ in range(3)))
    assert (a.stats["calls_sent"], a.stats["calls_received"], a.held) == (800, 1000, (0, 0))


async def test_a_local_call_fails_when_its_member_closes(group: Group) -> None:
    a = await group.add()
    a.gate.clear()
    call = a.call(a)
    await until(lambda: a.handled)
    await group.run(a.transport.close())
    with pytest.raises(OutcomeUnknown, match="was closed"):
        await call
    with pytest.raises(NotExecuted, match="is closed"):
        await a.call(a)


async def test_a_backlog_of_requests_lets_the_application_run(group: Group) -> None:
    a = await group.add()
    calls = [a.call(a) for _ in range(500)]
    await asyncio.sleep(0)
    # blocks this loop until all requests wait for it
    asyncio.run_coroutine_threadsafe(until(lambda: a.stats["calls_received"] == 500), group.loop).result()
    while not a.handled:  # noqa: ASYNC110 - one turn of the loop at a time
        await asyncio.sleep(0)
    assert len(a.handled) < 100
    assert len(await asyncio.gather(*calls)) == len(a.handled) == 500


@pytest.mark.parametrize("local", [False, True])
async def test_a_request_that_waited_half_its_timeout_is_refused(
    group: Group, monkeypatch: pytest.MonkeyPatch, local: bool
) -> None:
    a = await group.add()
    b = a if local else await group.add()
    call = a.call(b, timeout=40)
    await asyncio.sleep(0)
    if not local:
        waits = until(lambda: b.calls._server.services[b"echo"]._application._queue)
        asyncio.run_coroutine_threadsafe(waits, group.loop).result()
    monkeypatch.setattr(b.calls._server.services[b"echo"], "_now", lambda: time.monotonic() + 21)
    with pytest.raises(Overloaded, match="waited"):
        await call
    assert not b.handled


async def test_a_connection_that_is_closed_at_once_names_the_limit(
    group: Group, monkeypatch: pytest.MonkeyPatch
) -> None:
    caller, full = await group.add(), await group.add()
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0) as closer:
        dial, address = caller.transport.dial, Endpoint(*closer.sockets[0].getsockname())
        monkeypatch.setattr(caller.transport, "dial", lambda _, *arguments: dial(address, *arguments))
        with pytest.raises(NotExecuted, match="limit of connections"):
            await caller.call(full, b"turned away")


async def test_a_slow_connection_fails_its_calls_in_time_and_is_kept_for_later_ones(
    group: Group, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(calls_caller, "CONNECT_TIMEOUT", 0.2)
    caller, slow, is_awake = await group.add(settings=Settings.local()), await group.add(), asyncio.Event()
    dial, dialled = caller.transport.dial, []

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await is_awake.wait()
        answers, requests = await asyncio.open_connection(slow.me.host, slow.me.port)
        await asyncio.gather(copy(reader, requests), copy(answers, writer), return_exceptions=True)

    def dial_proxy(endpoint: Endpoint, *arguments: Any) -> Any:
        dialled.append(endpoint)
        return dial(Endpoint(*proxy.sockets[0].getsockname()), *arguments)

    proxy = await asyncio.start_server(forward, "127.0.0.1", 0)
    monkeypatch.setattr(caller.transport, "dial", dial_proxy)
    for _ in range(3):
        with pytest.raises(NotExecuted, match="connection timed out"):
            await caller.call(slow, b"too early")
    is_awake.set()
    while not slow.handled:
        with suppress(NotExecuted):
            await caller.call(slow, b"in time")
    proxy.close()
    assert (slow.handled, dialled) == ([b"in time"], [slow.me])
