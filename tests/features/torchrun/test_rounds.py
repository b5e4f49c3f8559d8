"""The rendezvous of torchrun, without PyTorch: real members and rounds in virtual time."""

import asyncio
from collections import defaultdict

import pytest

import rapid
from rapid._features.torchrun.options import Options
from rapid._features.torchrun.rounds import ClosedError, Rounds
from rapid.testing import virtual
from tests.support.markers import SLOW


class Job:
    """Runs torchrun's loop on each node, and checks at each start that no other group is running."""

    def __init__(self, network, min_nodes, max_nodes, endpoints=3, **conf):
        self.network, self.limits, self.conf = network, (min_nodes, max_nodes), conf
        self.hosts = [network.address() for _ in range(8)]
        self.endpoints = self.hosts[:endpoints]
        self.rounds, self.running, self.ended, self.names = {}, {}, {}, []
        self.finished, self.arrived, self.overlaps = set(), defaultdict(set), []
        self.reasons = {}
        self.before_meeting, self.failing = None, set()

    def start(self, *numbers, limits=None, **conf):
        for number in numbers:
            options = Options("job", ",".join(self.endpoints), limits or self.limits, self.conf | conf)
            self.network.spawn(self.hosts[number], self._run(number, options))

    async def start_voters(self, hosts=None):
        async def vote(host):
            async with rapid.Cluster(host, seeds=self.endpoints, cluster_name="job"):
                await asyncio.Event().wait()

        for host in hosts or self.endpoints:
            self.network.spawn(host, vote(host))

    async def _run(self, number, options):
        rounds = self.rounds[number] = Rounds(rapid.Cluster(self.hosts[number], **options.member), options)

        async def meet(group):
            if self.before_meeting:
                await self.before_meeting(number, group)
            self.arrived[group.name].add(number)
            while len(self.arrived[group.name]) < len(group.nodes):  # noqa: ASYNC110 - as a store does
                await asyncio.sleep(0.01)

        meetings = []

        def start_meeting(group):
            meetings.append(asyncio.create_task(meet(group)))
            return meetings[-1]

        try:
            while number not in self.finished:
                group, _ = await rounds.join(lambda: 1, start_meeting)
                self.overlaps += [n for n, other in self.running.items() if other.name != group.name]
                self.running[number] = group
                self.names += [group.name] * (group.name not in self.names)
                while number not in self.finished and not rounds.count_lost() + rounds.count_arrivals():  # noqa: ASYNC110 - as torchrun does
                    await asyncio.sleep(0.1)
                self.running.pop(number, None)
            outcome = "done"
        except ClosedError:
            outcome = "aborted" if rounds.is_aborted else "not needed" if rounds.stands_by else "closed"
        except TimeoutError, rapid.JoinError:
            outcome = "timed out"
        except rapid.SettingsError as error:
            outcome = str(error)
        self.reasons[number] = rounds.describe()
        await rounds.leave(abort=number in self.failing)
        self.ended[number] = outcome

    async def crash(self, *numbers, silent=False):
        for number in numbers:
            self.running.pop(number, None)
        await self.network.crash(*(self.hosts[number] for number in numbers), silent=silent)

    def ranks(self):
        """Return the nodes by rank, if exactly one whole group is running."""
        groups = self.running
        if len({g.name for g in groups.values()}) == 1 and all(
            len(g.nodes) == len(groups) for g in groups.values()
        ):
            assert sorted(group.rank for group in groups.values()) == list(range(len(groups)))
            return sorted(groups, key=lambda number: groups[number].rank)
        return []

    async def until_running(self, *numbers, within=20):
        await self.network.until(lambda: sorted(self.ranks()) == sorted(numbers), timeout=within)
        assert not self.overlaps
        return self.ranks()


@pytest.mark.slow
@virtual
async def test_the_maximum_starts_at_once_and_the_minimum_after_the_last_call(network):
    job = Job(network, 2, 3)
    job.start(1, 2)  # the first endpoint is missing
    await asyncio.sleep(29)
    assert not job.names
    first = await job.until_running(1, 2, within=10)
    job.start(0)
    assert await job.until_running(0, 1, 2, within=5) == [*first, 0]


@pytest.mark.slow
@pytest.mark.parametrize(("silent", "within"), [(False, 5), (True, 10)])
@pytest.mark.parametrize("count", [1, 2])
@virtual
async def test_nodes_that_fail_together_cost_one_restart(network, count, silent, within):
    job = Job(network, 2, 5)
    job.start(*range(5))
    ranks = await job.until_running(*range(5), within=10)
    await job.crash(*ranks[:count], silent=silent)
    assert await job.until_running(*ranks[count:], within=within) == ranks[count:]
    await asyncio.sleep(20)
    assert len(job.names) == 2


@pytest.mark.parametrize("lease", [pytest.param(2, marks=pytest.mark.slow), 15])
@virtual
async def test_a_minority_stops_before_the_majority_continues(network, lease):
    job = Job(network, 1, 5, lease=lease)
    job.start(*range(5))
    ranks = await job.until_running(*range(5), within=60)
    network.partition([job.hosts[n] for n in ranks[:2]], [job.hosts[n] for n in ranks[2:]])
    await job.until_running(*ranks[2:], within=40)
    await asyncio.sleep(15)
    assert (job.ranks(), len(job.names)) == (ranks[2:], 2)
    network.heal()
    assert (await job.until_running(*range(5), within=90))[:3] == ranks[2:]


@virtual
async def test_spares_do_not_start_beside_a_group_that_is_cut_off(network):
    job = Job(network, 1, 1, lease=15)
    job.start(0, 1, 2)
    (first,) = await network.until(job.ranks, timeout=60)
    network.partition(job.hosts[first])
    await network.until(lambda: job.ranks() not in ([], [first]) or job.overlaps, timeout=60)
    assert not job.overlaps


@virtual
async def test_the_first_endpoint_founds_no_second_group_when_it_restarts_in_a_partition(network):
    job = Job(network, 1, 3, last_call_timeout=1)
    job.start(0, 1, 2)
    await job.until_running(0, 1, 2)
    await job.crash(0)
    network.partition(job.hosts[0])
    job.start(0)
    await asyncio.sleep(60)
    await job.until_running(1, 2, within=1)


@pytest.mark.slow
@virtual
async def test_a_spare_waits_without_a_timeout_then_replaces_a_node(network):
    job = Job(network, 2, 3, join_timeout=20)
    job.start(0, 1, 2)
    ranks = await job.until_running(0, 1, 2)
    job.start(3)
    await asyncio.sleep(5)
    job.start(4, 5)
    await asyncio.sleep(30)
    await job.crash(5)
    await asyncio.sleep(10)
    assert (len(job.names), job.ended) == (1, {})
    await job.crash(ranks[0])
    assert await job.until_running(*ranks[1:], 3, within=5) == [*ranks[1:], 3]
    job.finished |= {*ranks[1:], 3}
    await network.until(lambda: len(job.ended) == 4, timeout=10)
    assert job.ended == {**dict.fromkeys(job.finished, "done"), 4: "not needed"}


@virtual
async def test_a_closed_job_restarts_nothing_and_refuses_arrivals(network):
    job = Job(network, 2, 4, last_call_timeout=1)
    job.start(0, 1, 2)
    await job.until_running(0, 1, 2)
    await network.spawn(job.hosts[1], job.rounds[1].close(abort=False))
    job.start(3)
    await network.until(lambda: job.ended, timeout=10)
    assert job.ended == {3: "not needed"}
    assert all(rounds.is_closed for rounds in job.rounds.values())
    assert (len(job.ranks()), len(job.names)) == (3, 1)
    with pytest.raises(ClosedError):  # after a failure of its workers
        await network.spawn(job.hosts[0], job.rounds[0].join(lambda: 1, None))
    assert not job.rounds[0].stands_by


@pytest.mark.parametrize("nodes", [(0,), pytest.param((0, 1), marks=SLOW)])
@virtual
async def test_too_few_nodes_time_out(network, nodes):
    job = Job(network, 3, 3, join_timeout="1m")
    job.start(*nodes)
    await asyncio.sleep(59)
    assert not job.ended
    await network.until(lambda: len(job.ended) == len(nodes), timeout=10)
    assert set(job.ended.values()) == {"timed out"}
    if len(nodes) == 2:
        assert any(
            f"2 of at least 3 nodes have joined: {job.hosts[0]}" in one for one in job.reasons.values()
        )


@virtual
async def test_a_node_that_fails_during_the_rendezvous_is_left_out(network):
    async def crash_rank_0(number, group):
        if group.rank == 0:
            job.before_meeting = None
            await job.crash(number, silent=True)

    job = Job(network, 2, 3, last_call_timeout=5)
    job.before_meeting = crash_rank_0
    job.start(0, 1, 2)
    assert len(await network.until(job.ranks, timeout=30)) == 2


@pytest.mark.slow
@virtual
async def test_an_evicted_node_does_not_close_the_job(network):
    job = Job(network, 2, 3)
    job.start(0, 1, 2)
    await job.until_running(0, 1, 2)
    network.suspend(job.hosts[2])
    del job.running[2]
    await job.until_running(0, 1)
    job.finished.add(2)  # its workers have failed, and no restart is left
    network.resume(job.hosts[2])
    await asyncio.sleep(30)
    assert 2 in job.ended
    assert not job.rounds[0].is_closed


@pytest.mark.slow
@virtual
async def test_permanent_voters_carry_a_job_through_the_loss_of_most_nodes(network):
    job = Job(network, 1, 4, votes=False)
    await job.start_voters()
    job.start(3, 4, 5, 6)
    await job.until_running(3, 4, 5, 6)
    await job.crash(0)
    await asyncio.sleep(10)
    assert len(job.names) == 1
    await job.crash(3, 4, 5, silent=True)
    await job.until_running(6, within=30)
    assert len(job.names) == 2


@pytest.mark.slow
@virtual
async def test_a_node_that_thaws_returns_as_the_last_rank(network):
    job = Job(network, 2, 3)
    job.start(0, 1, 2)
    first, *others = await job.until_running(0, 1, 2)
    network.suspend(job.hosts[first])
    del job.running[first]
    await job.until_running(*others)
    network.resume(job.hosts[first])
    assert await job.until_running(0, 1, 2, within=30) == [*others, first]
    assert len(job.names) == 3


@virtual
async def test_two_nodes_survive_a_failure_beside_a_third_voter(network):
    job = Job(network, 1, 2)
    await job.start_voters(job.endpoints[2:])
    job.start(0, 1)
    first, second = await job.until_running(0, 1)
    await job.crash(first, silent=True)
    await job.until_running(second, within=10)


@pytest.mark.parametrize(
    ("odd", "named"),
    [
        pytest.param({"lease": 10}, "2:3 and lease=10s", marks=SLOW),
        ({"lease": 1}, "2:3 and lease=1s"),
        pytest.param({"limits": (4, 4)}, "4:4", marks=SLOW),
    ],
)
@virtual(seeds=2)
async def test_a_node_with_other_terms_is_refused_and_the_job_goes_on(network, odd, named):
    job = Job(network, 2, 3, last_call_timeout=1)
    job.start(0, 1)
    ranks = await job.until_running(0, 1)
    job.start(2, **odd)
    await asyncio.sleep(10)
    assert f"this node has --nnodes {named}" in job.ended[2]
    assert job.ended[2].endswith("has --nnodes 2:3 and lease=2s")
    assert (job.ranks(), len(job.names)) == (ranks, 1)


@virtual
async def test_nodes_with_another_lease_than_the_agents_are_told_so(network, caplog):
    job = Job(network, 1, 1, votes=False, lease=5, join_timeout=15)
    await job.start_voters()
    job.start(3)
    await network.until(lambda: job.ended, timeout=30)
    assert "lease=5s" in job.reasons[3]
    assert caplog.text.count("waiting for a group: no lease") == 1


@pytest.mark.slow
@virtual
async def test_a_failed_node_stops_all_others_and_the_job_can_run_again(network):
    job = Job(network, 2, 2, votes=False)
    await job.start_voters()
    job.start(3, 4, 5)
    failed, _ = await network.until(job.ranks, timeout=20)
    job.failing.add(failed)
    job.finished.add(failed)
    await network.until(lambda: len(job.ended) == 3, timeout=5)
    assert job.ended == dict.fromkeys((3, 4, 5), "aborted") | {failed: "done"}
    job.start(6, 7)
    await job.until_running(6, 7, within=10)


@pytest.mark.slow
@virtual
async def test_a_leftover_node_finishes_its_work_and_makes_no_spare_of_a_rerun(network):
    job = Job(network, 2, 2, votes=False, join_timeout=15)
    await job.start_voters()
    job.start(3, 4)
    await job.until_running(3, 4)
    job.finished.add(3)
    await network.until(lambda: job.ended, timeout=5)
    job.start(5, 6)
    await network.until(lambda: len(job.ended) == 3, timeout=20)
    assert (job.ended[5], job.ended[6], list(job.running)) == ("timed out", "timed out", [4])


@pytest.mark.slow
@virtual(seeds=4)
async def test_one_group_emerges_from_random_arrivals_and_failures(network):
    job = Job(network, 1, 3, last_call_timeout=0.3, votes=False)
    await job.start_voters()
    network.link(latency=(0.001, 0.05))
    alive = set()
    for _ in range(25):
        number = network.random.randrange(3, 8)
        if number in alive:
            await job.crash(number, silent=network.random.random() < 0.3)
        else:
            job.start(number)
        alive ^= {number}
        await asyncio.sleep(network.random.expovariate(0.5))
    await asyncio.sleep(30)
    assert (len(job.ranks()), job.overlaps, job.ended) == (min(3, len(alive)), [], {})


@virtual
async def test_a_single_endpoint_is_told_the_option_of_torchrun(network):
    job = Job(network, 2, 2, endpoints=1)
    job.start(0, 1)
    await network.until(lambda: 0 in job.ended)
    assert "--rdzv-conf bootstrap_expect=1" in job.ended[0]
    assert not job.names
