"""Real members that join at once probe each other, and pass the first view on."""

import asyncio

import rapid

SIZE = 30


async def test_a_crowd_of_real_members_joins_through_sponsors():
    # on a busy machine, a shorter wait admits the first joiners before there is a crowd
    patient = rapid.Settings(join_idle_window=0.5, batch_idle_window=0.5, batch_max_delay=2.0)
    members = [seed := rapid.Cluster("127.0.0.1:0", settings=patient)]
    try:
        await seed.start()
        members += [rapid.Cluster("127.0.0.1:0", seeds=[str(seed.endpoint)]) for _ in range(SIZE - 1)]
        for joiner in members[1:]:
            await joiner.bind()
        await asyncio.gather(*(joiner.start() for joiner in members[1:]))
        views = [await member.wait_for(SIZE, timeout=30.0) for member in members]
        assert len({view.version for view in views}) == 1
        assert seed.stats["joiners_delegated"] > 0
    finally:
        await asyncio.gather(*(member.close() for member in members))
