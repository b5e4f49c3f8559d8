"""One lifecycle for each seed: a service starts, something happens to it, and it must heal unaided."""

import asyncio

from rapid.testing import VirtualNetwork

from . import events
from .platforms import PLATFORMS


def choose_event(seed, *, witness=True):
    choices = events.ALL if witness else events.PLANNED
    return choices[seed % len(choices)]


def run_lifecycle(seed, *, witness=True, replicas=None, network=None, platform="dns"):
    """Run the lifecycle of a seed. Without a ``witness`` the program has default settings and no handler."""

    async def main(network):
        random = network.random
        service = PLATFORMS[platform](
            network, witness=witness, handles_sigterm=witness and random.random() < 0.5
        )
        # small services are both the most fragile and the cheapest
        service.scale(replicas or min(random.randint(1, 10), random.choice((2, 4, 10))))
        event = choose_event(seed, witness=witness)
        if event in events.NEED_A_WHOLE_SERVICE or random.random() < 0.8:
            await service.settle()
        else:
            await asyncio.sleep(random.uniform(0, 10))
        network.note(event.__name__, replicas=len(service.pods))
        await event(service)
        if random.random() < 0.25:  # before the service has healed
            second = random.choice([one for one in events.ALL if one not in events.NEED_A_WHOLE_SERVICE])
            if witness or second in events.PLANNED:
                network.note(second.__name__, replicas=len(service.pods))
                await second(service)
        await service.settle()

    (network or VirtualNetwork(seed=seed)).run(main)
