"""Each place that takes a function, crossed with each kind of callable and each behaviour of its first call.

This file uses only public names, so it also runs against a release: copy it into that release's ``tests``.
"""

import asyncio
import functools
import gc
import inspect
import itertools
import queue
import types
import weakref
from contextlib import ExitStack, suppress
from unittest import mock

import pytest

import rapid
from rapid import Settings, blocking
from rapid.testing import Network, VirtualNetwork

PLACES, BLOCKING_PLACES, KINDS, BEHAVIOURS = {}, {}, {}, {}


def register(table):
    return lambda function: table.setdefault(function.__name__, function)


# behaviours


@register(BEHAVIOURS)
async def returns():
    pass


@register(BEHAVIOURS)
async def raises():
    raise OSError


@register(BEHAVIOURS)
async def hangs():
    await asyncio.sleep(12)  # beyond the timeouts of checks and providers


@register(BEHAVIOURS)
async def handles_a_failed_group():
    with suppress(ExceptionGroup):
        async with asyncio.TaskGroup() as group:
            group.create_task(raises())


@register(BEHAVIOURS)
async def times_out():
    async with asyncio.timeout(0.001):
        await hangs()


@register(BEHAVIOURS)
async def awaits_a_cancelled_task():
    await handles_a_failed_group()
    (task := asyncio.create_task(hangs())).cancel()
    await task


@register(BEHAVIOURS)
async def cancels_itself():
    asyncio.current_task().cancel()
    await asyncio.sleep(0)


@register(BEHAVIOURS)
async def leaves_a_cancellation():
    asyncio.current_task().cancel()


@register(BEHAVIOURS)
async def is_unreferenced():
    def collect(future):
        gc.collect()
        if future() is not None and not future().done():
            future().set_result(None)

    future = asyncio.get_running_loop().create_future()
    asyncio.get_running_loop().call_soon(collect, weakref.ref(future))
    await future


# kinds: each wraps a plain function, which may return a coroutine


class Holder:
    def __init__(self, call):
        self.call = call

    def __call__(self, *arguments):
        return self.call(*arguments)

    def method(self, *arguments):
        return self.call(*arguments)


def needs_more(a, b, c, session): ...


class Proxy(Holder):
    """Imitates another function, as the wrappers of wrapt do."""

    __class__ = types.FunctionType

    def __getattr__(self, name):
        return getattr(needs_more, name)


KINDS |= {
    "function": lambda call: call,
    "object": Holder,
    "method": lambda call: Holder(call).method,
    "partial": lambda call: functools.partial(lambda _, *rest, key: call(*rest), 1, key=2),
    "proxy": Proxy,
    "mock_with_spec": lambda call: mock.Mock(spec=call, side_effect=call),
}


@register(KINDS)
def autospec_method(call):
    method = mock.create_autospec(Holder, instance=True).method
    method.side_effect = call
    return method


@register(KINDS)
def supplying_decorator(call):
    wrapper = functools.wraps(needs_more)(lambda *arguments: call(*arguments))
    wrapper.__signature__ = inspect.signature(needs_more)
    return wrapper


PLAIN_KINDS = list(KINDS)


@register(KINDS)
def async_function(call):
    async def function(*arguments):
        return await call(*arguments)

    return function


@register(KINDS)
def async_mock(call):
    return mock.AsyncMock(side_effect=async_function(call))


@register(KINDS)
def generator_coroutine(call):
    @types.coroutine
    def function(*arguments):
        return (yield from call(*arguments))

    return function


@register(KINDS)
def awaitable_object(call):
    class Query:
        def __init__(self, *arguments):
            self.arguments = arguments

        def __await__(self):
            return call(*self.arguments).__await__()

    return Query


# places: each has its function called again and again. ``make`` takes the function's result


async def keep_updating(member):
    for number in itertools.count():
        await member.update(metadata={"n": str(number)})
        await asyncio.sleep(member.settings.probe_interval)


async def keep_calling(member, call):
    while True:
        with suppress(rapid.CallError):
            await call()
        await asyncio.sleep(member.settings.probe_interval)


@register(PLACES)
async def subscribe(network, member, make):
    member.subscribe(make())
    await keep_updating(member)


@register(PLACES)
async def watch(network, member, make):
    member.watch(**dict.fromkeys(["joined", "removed", "updated", "batch"], make()))
    await keep_updating(member)


@register(PLACES)
async def message_handler(network, member, make):
    async with rapid.messages(member, "a", make()) as peers:
        for _ in range(3):  # no later message may be needed to resume the deliveries
            peers.publish(b"")
        await asyncio.Future()


@register(PLACES)
async def missed(network, member, make):
    async with rapid.messages(member, "a", lambda *_: raises(), missed=make()) as peers:
        for _ in range(3):
            peers.publish(b"")
        await asyncio.Future()


@register(PLACES)
async def call_handler(network, member, make):
    async with rapid.messages(member, "a", make(b"")) as peers:
        await keep_calling(member, lambda: peers.call(member.me, b""))


@register(PLACES)
async def health_check(network, member, make):
    await network.add(health_check=make(True))


@register(PLACES)
async def self_check(network, member, make):
    await network.add(self_check=rapid.SelfCheck(make(True), interval=member.settings.probe_interval))


@register(PLACES)
async def seeds(network, member, make):
    await network.add(seeds=make([member.endpoint]))


@register(PLACES)
async def witness(network, member, make):
    address = network.address()
    async with rapid.Cluster(address, seeds=rapid.discovery.witness(make([address]), wait=14)):
        await asyncio.Future()


@register(PLACES)
async def placement(network, member, make):
    async with rapid.shards(member, make({}), lambda *_: returns(), name=""):
        await keep_updating(member)


@register(PLACES)
async def singleton(network, member, make):
    async with rapid.singleton(member, make(OSError), name="", retry=0.01):
        await asyncio.Future()


@register(PLACES)
async def shard_handler(network, member, make):
    async with rapid.shards(member, 1, name="", handle=make(b"")) as block:
        await keep_calling(member, lambda: block.call(0, b""))


@register(PLACES)
async def schedule(network, member, make):
    async with rapid.schedule(member, make(), every=1, name="a"):
        await asyncio.Future()


async def check_cell(network, place, kind, behaviour):
    numbers, finished, collected = itertools.count(), [], []

    async def run(result):
        number = next(numbers)
        try:
            await (asyncio.sleep(0.001) if number else BEHAVIOURS[behaviour]())
        except GeneratorExit:
            collected.append(number)
            raise
        finished.append(number)
        if result is OSError:
            raise result
        return result

    def make(result=None):
        return KINDS[kind](lambda *_: run(result))

    def has_gone_on():
        if calling.done():
            calling.result()
        return collected or len(set(finished) - {0}) >= 2

    calling = asyncio.create_task(PLACES[place](network, await network.add(), make))
    try:
        await network.until(has_gone_on, timeout=90)
        assert not collected
    finally:
        calling.cancel()
        await asyncio.wait([calling])
    return finished


def list_cells():
    """By night, each pair of a place, a kind and a behaviour has run. ``make verify`` runs all triples."""
    in_virtual_time = [name for name in BEHAVIOURS if name != "is_unreferenced"]
    for at, place in enumerate(PLACES):
        for number, kind in enumerate(KINDS, at):
            for behaviour in BEHAVIOURS:
                is_daily = behaviour == in_virtual_time[number % len(in_virtual_time)]
                is_daily |= (kind, behaviour) == ("async_function", "is_unreferenced") and at < 5
                is_nightly = behaviour == "is_unreferenced" and kind == list(KINDS)[at % len(KINDS)]
                rare = pytest.mark.slow if is_nightly else pytest.mark.verify
                yield pytest.param(place, kind, behaviour, marks=() if is_daily else rare)


@pytest.mark.parametrize(("place", "kind", "behaviour"), list(list_cells()))
def test_later_calls_follow_whatever_the_first_one_does(place, kind, behaviour):
    async def in_real_time():  # a virtual loop holds all its tasks
        async with Network(Settings.local()) as network:
            await check_cell(network, place, kind, behaviour)

    if behaviour == "is_unreferenced":
        asyncio.run(in_real_time())
    else:
        finished = VirtualNetwork().run(lambda network: check_cell(network, place, kind, behaviour))
        assert {1, 2} <= set(finished)


@pytest.fixture(scope="module")
def member():
    with blocking.Cluster("127.0.0.1:0", settings=Settings.local()) as cluster:
        yield cluster


BLOCKING_PLACES |= {
    "subscribe": lambda stack, member, f: stack.callback(member.subscribe(f)),
    "watch": lambda stack, member, f: stack.callback(member.watch(joined=f)),
    "predicate": lambda stack, member, f: member.wait_for(predicate=f),
    "where": lambda stack, member, f: member.view.leader(where=f),
    "handle": lambda stack, member, f: stack.enter_context(blocking.messages(member, "a", f)).publish(b""),
    "run": lambda stack, member, f: stack.enter_context(blocking.singleton(member, f, name="")),
    "self_check": lambda stack, member, f: stack.enter_context(blocking.Cluster("127.0.0.1:0", self_check=f)),
}


@pytest.mark.parametrize("kind", PLAIN_KINDS)
@pytest.mark.parametrize("place", BLOCKING_PLACES)
def test_each_kind_of_plain_function_is_called(member, place, kind):
    calls = queue.SimpleQueue()
    with ExitStack() as stack:
        BLOCKING_PLACES[place](stack, member, KINDS[kind](lambda *_: calls.put(place) or True))
        assert calls.get(timeout=30) == place
