"""The ways in which the work of a world waits. Most of them can lose a cancellation, or hide a step."""

import asyncio


async def wait_for_of_3_11(awaitable, seconds):
    """Wait as some libraries do: prefer the result to a cancellation."""
    request = asyncio.ensure_future(awaitable)
    try:
        await asyncio.wait([request], timeout=seconds)
    except asyncio.CancelledError:
        if not request.done():
            request.cancel()
            await asyncio.wait([request])
            raise
    return request.result()


# Each body pauses for each of `pauses`, and then calls `work`.


async def sleeps(pauses, work):
    for seconds in pauses:
        await asyncio.sleep(seconds)
        work()


async def swallows(pauses, work):
    """Ignore the first cancellation, as a retry around a request may."""
    has_swallowed = False
    for seconds in pauses:
        try:
            await asyncio.sleep(seconds)
        except asyncio.CancelledError:
            if has_swallowed:
                raise
            has_swallowed = True
        else:
            work()


async def waits_for(pauses, work):
    """Work between requests. The step after a dropped cancellation only starts the next request."""

    async def request(seconds):
        await asyncio.sleep(seconds)
        work()

    for seconds in pauses:
        await wait_for_of_3_11(request(seconds), 1000)


async def swallows_in_a_group(pauses, work):
    async with asyncio.TaskGroup() as group:
        group.create_task(swallows(pauses, work))


async def sleeps_in_a_group(pauses, work):
    async with asyncio.TaskGroup() as group:
        group.create_task(sleeps(pauses, work))


async def shares_a_future(pauses, work):
    """Wait for a timer together with a bystander, whose step comes first."""
    for seconds in pauses:
        await asyncio.sleep(0)
        shared = asyncio.ensure_future(asyncio.sleep(seconds))
        shared.add_done_callback(lambda _: None)
        await shared
        work()


async def works_in_a_callback(pauses, work):
    """Have a callback start the task that works. Only ``cancel_tasks`` ends that task."""

    async def run():
        await sleeps(pauses, work)
        ended.set()

    ended = asyncio.Event()
    asyncio.get_running_loop().call_soon(lambda: asyncio.create_task(run()))
    await ended.wait()


SWALLOWING = (swallows, waits_for, swallows_in_a_group)
"""Bodies that may go on until the lease ends."""
BODIES = (sleeps, sleeps_in_a_group, shares_a_future, works_in_a_callback, *SWALLOWING)
