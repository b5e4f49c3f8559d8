"""A member's failure interrupts a task only inside the block of ``pool.use()``, however it was entered."""

import asyncio
import gc
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, nullcontext

import pytest

from rapid.testing import virtual

LONG = 60
"""Seconds of a wait during which the member fails."""


class Connection:
    is_closed = False

    def __init__(self, member):
        pass

    def close(self):
        self.is_closed = True


async def request(connection):
    await asyncio.sleep(LONG)
    assert not connection.is_closed


@asynccontextmanager
async def borrow(pool, begin=0, commit=0):
    async with pool.use() as connection:
        await asyncio.sleep(begin)
        yield connection
        await asyncio.sleep(commit)


class Session:
    def __init__(self, pool):
        self.pool, self.stack = pool, AsyncExitStack()

    async def __aenter__(self):
        return await self.stack.enter_async_context(self.pool.use())

    async def __aexit__(self, *exception):
        await self.stack.aclose()  # without the exception


class Traced:
    """Hides a coroutine, as the wrapper of a tracer can."""

    def __init__(self, coroutine):
        self.send, self.throw, self.close = coroutine.send, coroutine.throw, coroutine.close

    def __await__(self):
        return self

    def __next__(self):
        return self.send(None)


async def stream(use):
    async with use as connection:
        yield connection
        await request(connection)
        yield connection


# blocks that are interrupted


async def plain(pool):
    async with pool.use() as connection:
        await request(connection)


async def traced(pool):
    await Traced(plain(pool))


async def nested(pool):
    async with pool.use(), pool.use() as connection:
        await request(connection)


async def through_a_decorator(pool):
    async with borrow(pool) as connection:
        await request(connection)


async def while_a_decorator_enters(pool):
    async with borrow(pool, LONG):
        pass


async def while_a_decorator_exits(pool):
    async with borrow(pool, commit=LONG):
        pass


async def while_a_stack_enters_a_decorator(pool):
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(borrow(pool, LONG))


async def while_a_stack_exits_a_decorator(pool):
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(borrow(pool, commit=LONG))


async def while_a_stack_calls_back(pool):
    async with AsyncExitStack() as stack:
        stack.push_async_callback(request, await stack.enter_async_context(pool.use()))


async def through_a_class(pool):
    async with Session(pool) as connection:
        await request(connection)


async def through_a_stack(pool):
    async def solve_dependency():  # as in FastAPI
        return await stack.enter_async_context(borrow(pool))

    async with AsyncExitStack() as stack:
        await stack.enter_async_context(pool.use())
        await request(await solve_dependency())


async def around_a_task_group(pool):
    async with pool.use() as connection, asyncio.TaskGroup() as group:
        group.create_task(request(connection))


async def in_a_generator_that_yields_after_it(pool, use=None):
    async def read_pages():
        async with nullcontext():
            yield
            async with use or pool.use() as connection, asyncio.timeout(None):
                with nullcontext():
                    await request(connection)
            yield

    async for _ in read_pages():
        pass


async def through_a_decorator_in_such_a_generator(pool):
    await in_a_generator_that_yields_after_it(pool, borrow(pool))


# blocks that are not


async def reader_of_a_generator(pool, use=None):
    async with aclosing(stream(use or pool.use())) as connections:
        async for connection in connections:
            await request(connection)


async def reader_of_a_generator_with_a_decorator(pool):
    await reader_of_a_generator(pool, borrow(pool))


async def generator_between_two_yields(pool):
    async for _ in stream(pool.use()):
        pass


async def generator_with_inner_blocks(pool):
    async def relay():
        async with pool.use() as connection:
            for _ in range(2):
                try:
                    async with asyncio.timeout(None):
                        await request(connection)
                finally:
                    await asyncio.sleep(0)
                yield

    async for _ in relay():
        pass


async def generator_that_changes_tasks(pool):
    connections = stream(pool.use())
    await request(await anext(connections))
    await asyncio.ensure_future(anext(connections))
    await asyncio.ensure_future(connections.aclose())


async def stack_that_is_passed_on(pool):
    async def finish(stack):
        async with stack:
            await request(connection)

    async with AsyncExitStack() as stack:
        connection = await stack.enter_async_context(pool.use())
        await asyncio.create_task(finish(stack.pop_all()))


async def stack_without_a_block(pool):
    stack = AsyncExitStack()
    async with nullcontext():
        await request(await stack.enter_async_context(pool.use()))
    await stack.aclose()


async def exit_of_another_stack(pool):
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(borrow(pool))
        passed_on = stack.pop_all()
        stack.push_async_callback(asyncio.sleep, LONG)
    await passed_on.aclose()


async def after_the_block(pool):
    async with pool.use():
        pass
    await asyncio.sleep(LONG)


async def run(network, program, end):
    """Return the program's finished task, after its object has been closed."""

    def connect(member):
        opened.append(Connection(member))
        return opened[-1]

    opened, first = [], await network.add()
    server = await network.add(metadata={"role": "web"}, votes=False)
    await first.wait_for(2)
    async with first.pool(connect, role="web") as pool:
        task = asyncio.create_task(program(pool))
        await asyncio.sleep(1)
        if end == "failure":
            await network.crash(server)
            await asyncio.wait([task])
    await asyncio.wait([task])
    await network.until(lambda: opened[0].is_closed)
    assert not task.cancelling()
    return task


each_end = pytest.mark.parametrize("end", ["failure", "exit"])


@each_end
@pytest.mark.parametrize(
    "program",
    [
        plain,
        traced,
        nested,
        through_a_decorator,
        while_a_decorator_enters,
        while_a_decorator_exits,
        while_a_stack_enters_a_decorator,
        while_a_stack_exits_a_decorator,
        while_a_stack_calls_back,
        through_a_class,
        through_a_stack,
        around_a_task_group,
        in_a_generator_that_yields_after_it,
        through_a_decorator_in_such_a_generator,
    ],
)
@virtual
async def test_a_task_inside_the_block_gets_an_error(network, program, end):
    assert type((await run(network, program, end)).exception()) is ConnectionError


@each_end
@pytest.mark.parametrize(
    "program",
    [
        reader_of_a_generator,
        reader_of_a_generator_with_a_decorator,
        generator_between_two_yields,
        generator_with_inner_blocks,
        generator_that_changes_tasks,
        stack_that_is_passed_on,
        stack_without_a_block,
        exit_of_another_stack,
        after_the_block,
    ],
)
@virtual
async def test_any_other_task_finishes_with_an_open_object(network, program, end):
    assert (await run(network, program, end)).result() is None


@virtual
async def test_a_generator_that_a_failed_reader_has_dropped_releases_its_object(network):
    async def read(connections):
        opened.append(await anext(connections))
        raise OSError("the browser has gone")

    opened, cluster = [], await network.add()
    async with cluster.pool(Connection) as pool:
        await asyncio.gather(read(stream(pool.use())), return_exceptions=True)
        await cluster.update(set={"load": "1"})
        gc.collect()
        await network.until(lambda: opened[0].is_closed)
