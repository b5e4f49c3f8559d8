"""Worlds that attack the proof: a partition, with failing, slow, flapping and reordered answers."""

import asyncio

from rapid.testing import VirtualNetwork

from .deployment import Deployment

LAG = 2.8


class Unsteady(Deployment):
    """A name service that both sides of a partition reach, and that fails at the worst moments."""

    hidden = ()
    """The pods whose readiness flaps. The others' look-ups suffer just while these are listed."""
    faults = (None, None)
    """What happens to the look-ups of the others, and to those of the hidden pods while they are unlisted."""
    loss = 0.0

    async def answer(self, pod):
        is_hidden = pod in self.hidden
        while self.hidden and any(one in self._listed for one in self.hidden) != is_hidden:
            match self.faults[is_hidden]:
                case "fails":
                    raise OSError("SERVFAIL")
                case "empty":
                    return []
                case "hangs":
                    await asyncio.sleep(0.1)
                case None:
                    break
        if self.random.random() < self.loss:
            raise OSError("SERVFAIL")
        return await super().answer(pod)

    async def flap(self, pods, seconds):
        deadline, spans = self.network.now + seconds, [self.random.uniform(1, most) for most in (8, 5)]
        while self.network.now < deadline:
            for is_listed, span in enumerate(spans):
                for pod in pods:
                    self.set_listed(pod, is_listed and pod.is_running)
                await asyncio.sleep(span)


def run_flapping(seed, network=None, faults=("fails", "empty", "hangs", None)):
    """Fail if a shard has two owners, or the service does not heal afterwards."""

    async def main(network):
        random, service = network.random, Unsteady(network)
        service.lag, service.loss = random.choice((0, LAG)), random.choice((0, 0, 0.2))
        service.scale(random.randint(1, 3))
        await service.settle()
        service.hidden = hidden = random.sample(service.pods, len(service.pods) // 2 + 1)
        fault = random.choice(faults)
        # by the proof's conditions, one of the two sides has a sign of a brief listing
        service.faults = (
            fault,
            random.choice((None, "fails", "hangs")) if fault in ("fails", "empty") else None,
        )
        network.note("flapping", faults=service.faults, lag=service.lag, loss=service.loss)
        partition = network.isolate(*(pod.address for pod in hidden))
        service.scale(max(len(service.pods), len(hidden) + random.randint(1, 2)))
        groups = random.choice(([hidden], [[pod] for pod in hidden]))
        flapping = asyncio.gather(*(service.flap(group, random.uniform(20, 45)) for group in groups))
        if random.random() < 0.3:
            await asyncio.sleep(random.uniform(0, 20))
            await service.kill(random.choice(service.pods))
        await flapping
        service.hidden = ()
        await asyncio.sleep(random.uniform(0, 20))
        partition.end()
        await service.settle()

    (network or VirtualNetwork(seed=seed)).run(main)
