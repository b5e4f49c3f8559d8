"""A rollout that changes the cluster's name or its secret, in any order, and may be rolled back."""

from contextlib import suppress
from random import Random

from rapid.consensus.quorum import classic_quorum
from rapid.overlay.member import Endpoint
from rapid.protocol.messages import JoinReply, ProbeAck
from rapid.protocol.node import Node
from rapid.simulation import World
from rapid.simulation.random_worlds.exclusive_work import NAMES
from tests.virtual.fixed_hosts.run import TwoOwners, Work

RESUMES_WITHIN = 90.0


class NodeWithSecret(Node):
    """Its name stands for its secret: a peer with another one sends no answer, and the connection fails."""

    def receive(self, message, now, reply_to=None):
        if (
            isinstance(message, JoinReply | ProbeAck)
            and message.cluster_name != self._context.options.cluster_name
        ):
            self.on_tls_mismatch(message.sender, now)
            self.on_send_failed(message.sender, now, refused=False)
        else:
            super().receive(message, now, reply_to)


class Rollout:
    """Seeds, further voters and workers, all with exclusive work. Two owners raise ``TwoOwners``."""

    def __init__(self, seed, seeds, voters=0, workers=0, *, of_secret=False):
        self.rng, size = Random(seed), seeds + voters + workers
        self.world = World(seed, trace_limit=0, make_node=NodeWithSecret if of_secret else Node)
        addresses = [Endpoint(f"10.0.0.{number + 10}", 7400) for number in range(size)]
        self.hosts = self.rng.sample(addresses, size)
        self.seeds = self.hosts[:seeds]
        for number, host in enumerate(self.hosts):
            votes = number < seeds + voters
            expected = classic_quorum(seeds) if votes else 1
            self.world.add(host, seeds=self.seeds, expected=expected, votes=votes, cluster_name="old")
        self.work, self._stopped = Work(self.world, Random(seed), share=1.0), set()
        self.world.start()
        self.await_work()

    def stop(self, hosts, *, leaves=True):
        world = self.world
        self._stopped.update(hosts)
        if leaves:
            world.leave(self._find_running(hosts))
            world.run_until(lambda: not self._find_running(hosts), 5.0)
        world.crash([one.endpoint for one in world.hosts if one.endpoint in hosts and one.process])

    def restart(self, hosts, name, *, leaves=True, down=0.0):
        self.stop(hosts, leaves=leaves)
        self.run(down)
        for host in self.world.hosts:
            if host.endpoint in hosts:
                host.options["cluster_name"] = name
        self._stopped.difference_update(hosts)
        self.world.start(hosts)

    def run(self, seconds):
        """Let time pass. Once a second, a supervisor restarts the processes that have given up."""
        for _ in range(int(seconds)):
            self.world.run(1.0)
            running = {*self._find_running(self.hosts), *self._stopped}
            if ended := [host for host in self.hosts if host not in running]:
                self.stop(ended, leaves=False)
                self._stopped.difference_update(ended)
                self.world.start(ended)
        self.world.run(seconds % 1)

    def works(self):
        return sum(service == 0 for service, _ in self.work.workers()) == len(NAMES)

    def keeps_working(self, seconds):
        return not self.world.run_until(lambda: not self.works(), seconds)

    def await_work(self):
        for _ in range(int(RESUMES_WITHIN)):
            if self.works() and self.world.agreed():
                return
            self.run(1.0)
        raise AssertionError(f"no work: {self.world.summary()}")

    def _find_running(self, hosts):
        return [one.host.endpoint for one in self.world.live if one.host.endpoint in hosts]


def draw(seed):
    rng = Random(seed)
    seeds, voters = rng.choice((1, 2, 3, 3, 3, 4, 5, 5, 19)), rng.choice((0, 1, 3, 3, 6))
    return Rollout(seed, seeds, voters, rng.choice((0, 0, 2)), of_secret=rng.random() < 0.5)


def roll(rollout):
    """Restart all hosts in random batches, or some of them there and back, and wait for the work."""
    rng, hosts = rollout.rng, rollout.hosts
    order = hosts if rng.random() < 0.4 else rng.sample(hosts, len(hosts))
    stages = [("new", order)]
    if rng.random() < 0.3:
        reached = order[: rng.randrange(1, len(order) + 1)]
        stages = [("new", reached), ("old", rng.sample(reached, len(reached)))]
    for name, waiting in stages:
        while waiting:
            count = rng.choice((1, 1, 2, len(hosts) // 2 + 1))
            batch, waiting = waiting[:count], waiting[count:]
            rollout.restart(batch, name, leaves=rng.random() < 0.6, down=rng.choice((0.0, 0.5, 8.0)))
            rollout.run(rng.choice((0.2, 3.0, 12.0)))
    rollout.await_work()


def has_two_owners(story, *arguments):
    with suppress(TwoOwners):
        story(*arguments)
        return False
    return True
