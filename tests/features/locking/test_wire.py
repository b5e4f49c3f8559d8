"""The messages of locks keep their released bytes, and a malformed one harms nobody."""

import asyncio
import json

import pytest

import rapid
from rapid._features.locking import claims
from rapid._features.locking.wire import Listed, Poll, Report
from rapid._member.runtime.services import relay, services_of
from rapid._member.transport.calls.frames import NAME_LIMIT
from rapid.errors import WireError
from rapid.testing import virtual
from tests.features.locking.stage import Stage

RUBBISH = [
    b"",
    b"{",
    b"{}",
    b"\xff",
    b"null",
    b'"abc"',
    b"[[]]",
    b"[1, 2, 3]",
    b"[1, 2, 3, 4]",
    b"[" * 100_000,
]
RELEASED = {
    b'[["ab", "cd"], [7, 1], true, [[5, [7, 2]], [6, "busy"]]]': Poll(
        ("ab", "cd"), (7, 1), True, [(5, (7, 2)), (6, "busy")]
    ),
    b'[false, [4], [[5, "\\u00e9", 2, true, false]]]': Report(False, [4], [Listed(5, "é", 2, True, False)]),
}


def spoil(value):
    """Yield each value that differs from this one in the type of one part."""
    yield from (None, 1.5, {"a": 1})
    if isinstance(value, list):
        for at, part in enumerate(value):
            yield from ([*value[:at], other, *value[at + 1 :]] for other in spoil(part))
    else:
        yield from (other for other in ([], 1, True) if type(other) is not type(value))


@pytest.mark.parametrize(("data", "message"), RELEASED.items())
def test_the_bytes_are_those_of_the_release(data, message):
    assert message.encode() == data
    assert type(message).decode(data) == message


@pytest.mark.parametrize(("data", "message"), RELEASED.items())
def test_each_part_is_validated(data, message):
    for bad in (*RUBBISH, data + b"x", *(json.dumps(one).encode() for one in spoil(json.loads(data)))):
        with pytest.raises(WireError):
            type(message).decode(bad)


def test_numbers_are_bounded_and_further_fields_of_a_claim_are_ignored():
    for stamp in ((-1, 1), (1, 0), (2**64, 1), (1, 2**64)):
        with pytest.raises(WireError):
            Poll.decode(Poll(("ab", "cd"), (1, 1), True, [(5, stamp)]).encode())
    with pytest.raises(WireError):
        Report.decode(b'[true, [], [[5, "x", 0, true, false]]]')
    assert Report.decode(b'[true, [], [[5, "x", 1, true, false, "new"]]]').claims == [
        (5, "x", 1, True, False)
    ]


@virtual
async def test_malformed_requests_are_counted_without_a_traceback(network, caplog):
    stage = Stage(network)
    _, a, b = await stage.start(3)
    calls = services_of(a).calls

    def head(to, service="rapid.locks:", seconds=1.0):
        return json.dumps([to, service, seconds]).encode()

    at = str(a.endpoint)
    unfit = [head(at, "survey"), head(at, "rapid.locks:" + "x" * NAME_LIMIT), head(at, seconds=float("nan"))]
    for service, requests in (("rapid.locks:", RUBBISH), (relay.SERVICE, RUBBISH + unfit)):
        for request in requests:
            with pytest.raises(rapid.NotExecuted, match="malformed"):
                await calls.request(b.endpoint, service, request, 1)
    for stranger in (str(network.address()), "no address"):
        with pytest.raises(rapid.NotExecuted, match="not in the view"):
            await calls.request(b.endpoint, relay.SERVICE, head(stranger), 1)
    await stage.acquire(b, within=0.1)
    assert b.stats["malformed:call"] == 2 * len(RUBBISH) + len(unfit)
    assert not [record for record in caplog.records if record.exc_info]


@virtual
async def test_a_malformed_report_costs_no_lock_and_no_grantor(network, monkeypatch, caplog):
    async def garble(self, sender, payload):
        response = await answer(self, sender, payload)
        return left.pop() if left and response and self._member_lease is services_of(b).lease else response

    left, answer = [], claims.Claims.answer
    monkeypatch.setattr(claims.Claims, "answer", garble)
    stage = Stage(network)
    first, a, b = await stage.start(3)
    holder, waiter = await stage.acquire(b), stage.request(a)
    left += RUBBISH
    await stage.acquire(b, "other", within=3)
    assert (left, waiter.held) == ([], None)
    assert (first.stats["malformed:call"], first.stats["work_failures"]) == (len(RUBBISH), 0)
    await stage.finish(holder)
    await stage.granted(waiter, within=0.1)
    assert not [record for record in caplog.records if record.exc_info]


@virtual
async def test_a_survey_gives_none_for_a_member_that_answers_rubbish(network):
    async def answer(sender, payload):
        return answers[-1]

    async def pose(cluster):
        services_of(cluster).calls.serve("list:rapid.locks:odd", answer)
        async with rapid.singleton(
            cluster, lambda _: asyncio.sleep(0), name="rapid.locks:odd", exclusive=True
        ):
            await asyncio.Event().wait()

    row = ["odd", "x", 1, "ab:1.2", 0.5]
    rows = [row[:4], [*row[:4], float("nan")], [*row[:4], 10**400], ["odd", "\ud800", *row[2:]]]
    rows += [[*row[:at], [], *row[at + 1 :]] for at in range(5)]
    answers = [json.dumps([[*row, "new"]]).encode(), *RUBBISH, *(json.dumps([one]).encode() for one in rows)]
    stage = Stage(network)
    _, a, _ = await stage.start(3)
    odd = await network.add(app=pose)
    await network.until(lambda: odd.endpoint in a.view.offers)
    while len(answers) > 1:
        found = await a.survey_locks()
        assert (found[odd.endpoint], found[a.endpoint]) == (None, ()), answers[-1][:50]
        answers.pop()
    assert (await a.survey_locks())[odd.endpoint] == (rapid.LockStatus(*row),)
    assert a.stats["malformed:call"] == len(RUBBISH) + len(rows)
