"""What happens in a world: a few planned changes and faults, some of them at the same time."""

import asyncio
from contextlib import suppress
from math import inf

from tests.virtual.worlds.world import is_member

EPISODES = (2, 2, 2, 3)
ANNOUNCED = 0.7
"""Seconds after a change by which the views have it."""


class Story:
    def __init__(self, world):
        self.world, self.network, self.plan, self.random = world, world.network, world.plan, world.random
        self.told = []
        self._changing = []
        """The blocks that a planned change concerns in this episode."""

    async def tell(self, only=None):
        """Run the episodes that the seed draws, or those with these names."""
        await self.world.begin()
        episodes = {
            self.re_enter: 4,
            self.flicker: 2,
            self.update: 2,
            self.replace: 4,
            self.resize: 2,
            self.two_changes: 5,
            self.change_during_a_move: 4,
            self.hand_to_a_newcomer: 2,
            self.jump: 2 if self.plan.schedules else 0,
            self.fall_sick: 15 if self.plan.checks else 0,
            self.crash: 5,
            self.cut_off: 3,
            self.suspend: 2,
            self.block: 1,
            self.disturb_links: 1,
            self.lose_the_quorum: 1,
            self.restart_all: 1,
            self.restart_the_seed_unseen: 3 if self.plan.seeds == 1 else 1,
        }
        count = self.random.choice(EPISODES)
        drawn = self.random.choices(list(episodes), list(episodes.values()), k=count)
        for episode in drawn if only is None else [getattr(self, name) for name in only]:
            self._changing = []
            await self._sleep(0, 1)
            self._tell(episode.__name__)
            await episode(self.random.choice(self.world.workers))
            await asyncio.sleep(ANNOUNCED)
            await self.world.settle()
        await self.world.end()

    def _tell(self, name):
        self.told.append(name.replace("_", " "))
        self.network.note(f"--- {self.told[-1]}")

    def _sleep(self, least, most):
        return asyncio.sleep(self.random.uniform(least, most))

    def _other(self, replica):
        return self.random.choice([other for other in self.world.workers if other is not replica])

    def _any_block(self):
        return self.random.choice([self.plan.works[0], *self.plan.works, *self.plan.schedules])

    async def _await_a_move(self):
        self.world.moved.clear()
        with suppress(TimeoutError):
            await asyncio.wait_for(self.world.moved.wait(), 1.0)
        await self._sleep(0, self.random.choice([0.0, 0.1, 1.0]))

    # planned changes: nobody fails, so all state must arrive

    async def re_enter(self, replica, spec=None):
        spec = spec or self._any_block()
        self._changing.append(spec)
        await replica.exit(spec)
        await self._sleep(0, self.random.choice([0.0, 0.5, 2.0]))
        await replica.enter(spec)

    async def end_the_slowest(self, _):
        """A member ends the block with the longest drain."""
        work = max(self.plan.works, key=lambda work: work.drain or 0.0)
        await self.re_enter(self.world.replicas[str(self.world.workers[0].find_owner(*work.items[0]))], work)

    async def flicker(self, replica):
        """A block ends as soon as it has been entered, as after a failed start, and is entered again."""
        work = self.random.choice(self.plan.works)
        await replica.exit(work)
        await self._sleep(0, 2)
        await replica.enter(work)
        await self._sleep(0, self.random.choice([0.0, 0.3]))
        await replica.exit(work)
        await self._sleep(0, 1)
        await replica.enter(work)

    async def update(self, replica):
        self._changing += self.plan.works
        metadata = {"weight": self.random.choice(["0.1", "1", "5"]), "at": str(self.network.now)}
        self.network.note(f"{replica} updates", weight=metadata["weight"])
        await self.network.spawn(replica.host, replica.cluster.update(metadata=metadata))

    async def replace(self, replica):
        await self._leave(replica)
        await self._sleep(0, 1)
        keeps_address = replica.host in self.world.seeds or self.random.random() < 0.5
        self.world.start(replica.host if keeps_address else self.world.add_host())

    async def resize(self, replica):
        count = len(self.world.workers)
        if count > 3 and replica.host not in self.world.seeds:
            await self._leave(replica)
        elif count < 5:
            self.world.start(self.world.add_host())

    async def _leave(self, replica):
        await replica.leave(within_blocks=self.random.random() < 0.5)
        del self.world.replicas[replica.host]

    async def two_changes(self, replica, pause=None):
        other = self._other(replica)
        first = asyncio.create_task(self.random.choice([self.re_enter, self.update, self.replace])(replica))
        await (pause or self._sleep(0, 1))
        changes = [self.re_enter, self.update]
        # a joiner needs a seed that stays
        if not {replica.host, other.host} & set(self.world.seeds):
            changes.append(self.replace)
        await self.random.choice(changes)(other)
        await first

    async def change_during_a_move(self, replica):
        await self.two_changes(replica, self._await_a_move())

    async def hand_to_a_newcomer(self, replica):
        """The only member with a block ends it just after its successor has entered."""
        work = self.random.choice(self.plan.works)
        first, *rest = others = [other for other in self.world.workers if other is not replica]
        await asyncio.gather(*(other.exit(work) for other in others))
        await asyncio.sleep(1 + ANNOUNCED)
        await first.enter(work)
        await self._sleep(0, self.random.choice([0.05, 0.5]))
        await replica.exit(work)
        for other in (replica, *rest):
            await other.enter(work)

    async def fall_sick(self, replica):
        """A member fails its self-check, often beside another change. All its work must go to the others."""
        world, other = self.world, self._other(replica)
        self.network.note(f"{replica} breaks")
        replica.is_broken = True
        await world.wait(
            lambda: other.cluster.view.member(replica.host).sick,
            "sick members rest",
            f"{replica} is not marked",
            5.5,
        )
        if self.random.random() < 0.5:
            await self.random.choice([self.re_enter, self.update])(self.random.choice([replica, other]))

        def runs_elsewhere(item):
            running = [one for one in world.workers if item in one.terms and one.terms[item].functions]
            return running and replica not in running

        if self.random.random() < 0.7:  # otherwise it recovers during the move
            items = [item for work in self.plan.works for item in work.items]
            await world.wait(
                lambda: all(map(runs_elsewhere, items)), "sick members rest", f"{replica} keeps its work"
            )
        replica.is_broken = False
        await world.wait(lambda: not replica.cluster.me.sick, "work resumes", f"{replica} stays sick")

    async def jump(self, replica):
        """The wall clock of a schedule's owner is wrong for a while."""
        schedule = self.random.choice(self.plan.schedules)
        owner = self.world.replicas.get(str(replica.find_owner(schedule.name, None)), replica)
        seconds = self.random.choice([-3600, -7, -1, 1, 7, 30 * 86400])
        with self.network.jump(owner.host, seconds):
            self.world.ticks.compare_clocks()
            await self._sleep(0, 3)
            if self.random.random() < 0.5:
                await self.re_enter(owner, schedule)

    # faults

    async def _with_a_change(self, victim):
        """Often begin a planned change at another member, so that the fault meets a move."""
        if self.random.random() < 0.5:
            return None
        self._tell("during_a_move")
        slow = [work for work in self.plan.works if not work.stateful and work.drain]
        other = self._other(victim)
        change = self.random.choice([self.re_enter, self.update]) if not slow else None
        changing = asyncio.create_task(change(other) if change else self.re_enter(other, slow[0]))
        await self._await_a_move()
        return changing

    async def _endure(self, victim, trouble, changing):
        """Wait for a moment, or until the others work without the victim: its return is a planned move."""
        if self.random.random() < 0.4:
            await self._sleep(0.1, 6)
            return
        self._tell("until_evicted")
        if changing is not None:
            await changing
            await asyncio.sleep(ANNOUNCED)
        await self.world.settle(without=[victim])
        trouble.ended = self.network.now

    async def _recover(self, changing):
        if changing is not None:
            await changing
        await asyncio.sleep(ANNOUNCED)
        await self.world.settle()

    async def crash(self, victim):
        world, changing = self.world, await self._with_a_change(victim)
        with world.trouble(victim) as trouble:
            items = [
                item
                for item, term in victim.terms.items()
                if term.functions and not term.is_moving and self.plan.work(item[0]) not in self._changing
            ]
            await world.kill(victim, silent=self.random.random() < 0.4)
            removal = asyncio.create_task(self._await_removal(victim))
            await self._endure(victim, trouble, changing)
            if trouble.ended < inf:
                for item in items:
                    world.ledger.check_failover(item, trouble.began, await removal)
            removal.cancel()
            world.start(victim.host)
            await self._recover(changing)

    async def _await_removal(self, victim):
        others = [replica.cluster for replica in self.world.replicas.values()]
        while any(is_member(victim, one.view) for one in others):  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(0.03)
        return self.network.now

    async def cut_off(self, victim):
        changing = await self._with_a_change(victim)
        with self.world.trouble(victim) as trouble:
            trouble.hides_until = inf
            way = self.random.choice(["both", "both", "inward", "outward"])
            ends = (None, victim.host) if way == "inward" else (victim.host, None)
            with self.network.isolate(victim.host) if way == "both" else self.network.cut(*ends):
                await self._endure(victim, trouble, changing)
            trouble.hides_until = self.network.now
            await self._recover(changing)

    def _heal(self, trouble):
        self.network.heal()
        trouble.hides_until = self.network.now

    async def suspend(self, victim):
        changing = await self._with_a_change(victim)
        with self.world.trouble(victim) as trouble:
            self._suspend([victim])
            await self._endure(victim, trouble, changing)
            self._resume([victim])
            await self._recover(changing)

    def _suspend(self, replicas):
        for replica in replicas:
            replica.stopped_until = inf
            sleep = self.random.random() < 0.3
            if sleep:
                replica.slept_until = inf
            self.network.suspend(replica.host, sleep=sleep)

    def _resume(self, replicas):
        for replica in replicas:
            replica.stopped_until = self.network.now
            if replica.slept_until == inf:
                replica.slept_until = self.network.now
            self.network.resume(replica.host)

    async def block(self, victim):
        changing, seconds = await self._with_a_change(victim), self.random.uniform(0.5, 6)
        with self.world.trouble(victim):
            victim.stopped_until = self.network.now + seconds
            self.network.block(victim.host, seconds)
            await asyncio.sleep(seconds)
            await self._recover(changing)

    async def disturb_links(self, victim):
        """Links lose packets, are slow or are cut, several at once."""
        changing, hosts = await self._with_a_change(victim), [one.host for one in self.world.workers]
        # late answers to its probes may make a victim report others
        with self.world.trouble(*self.world.workers, is_wide=True) as trouble:
            trouble.hides_until, kinds = inf, {"loss": 2, "slow": 2, "cut": 1}
            await self.network.inject_faults(
                6, kinds=kinds, members=hosts, intensity=3, longest=12, keep_quorum=False, recovery=0
            )
            await asyncio.sleep(7)  # TCP's timeouts have grown meanwhile
            trouble.hides_until = self.network.now
            await self._recover(changing)

    async def lose_the_quorum(self, replica):
        changing, workers = await self._with_a_change(replica), self.world.workers
        with self.world.trouble(*workers, is_wide=True) as trouble:
            trouble.hides_until = inf
            self.random.shuffle(workers)
            hosts = [worker.host for worker in workers]
            self.network.partition(hosts[: len(hosts) // 2], hosts[-1:])
            await self._sleep(1, 12)
            self._heal(trouble)
            await self._recover(changing)

    async def restart_all(self, _):
        world, replicas = self.world, list(self.world.replicas.values())
        with world.trouble(*replicas, is_wide=True):
            for replica in replicas:
                await world.kill(replica)
            for replica in replicas:
                await self._sleep(0, 0.5)
                world.start(replica.host, works=replica.works)
            await self._recover(None)

    async def restart_the_seed_unseen(self, _):
        """The first seed restarts while others cannot answer. Without state it may found a second cluster."""
        world, seed = self.world, self.world.replicas[self.world.seeds[0]]
        others = [replica for replica in world.workers if replica is not seed]
        absent = self.random.sample(others, self.random.randint((len(others) + 1) // 2, len(others)))
        is_hidden = self.random.random() < 0.25
        with world.trouble(seed, *absent, is_wide=True) as trouble:
            if is_hidden:
                trouble.hides_until = inf
                self.network.partition(seed.host)
            else:
                self._suspend(absent)
            await world.kill(seed)
            world.start(seed.host)
            await self._sleep(4, 9 if absent == others or is_hidden else 22)
            if is_hidden:
                self._heal(trouble)
            else:
                self._resume(absent)
            await self._recover(None)
