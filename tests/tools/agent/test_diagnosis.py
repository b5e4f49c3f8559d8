"""What ``rapid status`` finds in members with faults, in virtual time. tests/real/network has real
processes.
"""

import asyncio

import pytest

import rapid
from rapid._tools.agent.diagnosis import STUCK_AFTER, _arrange, find_all
from rapid._tools.agent.diagnosis.facts import Facts
from rapid._tools.agent.inquiry import inquire
from rapid.cli.status import as_text
from rapid.testing import VirtualNetwork
from tests.support.internals import transport_of


def diagnose(answers):
    """Return the findings from one round of answers, including those that may be transient."""
    return _arrange(find_all(Facts(answers), STUCK_AFTER))


class Status:
    """The result of the command, run on a host of its own."""

    def __init__(self, answers):
        self.answers, self.findings = answers, diagnose(answers)
        self.text = as_text(answers, self.findings)
        self.problems = [finding.code for finding in self.findings if finding.is_problem]
        self.states = {one.address: one.report and one.report["state"] for one in answers}

    def __getitem__(self, code):
        finding = next(finding for finding in self.findings if finding.code == code)
        return f"{finding.text} {finding.remedy}"


async def status(network, *members):
    host = rapid.Cluster(network.address())
    await host.bind()
    given = [rapid.Endpoint.parse(one) if isinstance(one, str) else one.endpoint for one in members]
    transport = transport_of(host)
    try:
        asking = asyncio.run_coroutine_threadsafe(inquire(transport, given, 2.0), transport.loop)
        return Status(await asyncio.wrap_future(asking))
    finally:
        await host.close()


async def idle(*_):
    await asyncio.Event().wait()


async def work(cluster):
    async with rapid.shards(cluster, 8, idle, name="orders"), rapid.locks(cluster):
        await idle()


async def start(network, count, app=work, **options):
    members = [await network.add(app=app, **options) for _ in range(count)]
    await asyncio.sleep(15)
    return members


@pytest.mark.slow
def test_one_address_leads_to_all_members_and_nothing_changes():
    async def main(network):
        members = await start(network, 4)
        view = members[0].view
        found = await status(network, members[2])
        assert found.states == {str(member.endpoint): "healthy" for member in members}
        assert found.findings == []
        assert sum(block["running"] for one in found.answers for block in one.report["work"]) == 8 + 1
        await asyncio.sleep(30)
        assert all(member.view == view and member.stats["status_requests"] == 1 for member in members)

    VirtualNetwork().run(main)


def test_a_member_answers_while_its_application_is_blocked():
    async def main(network):
        members = await start(network, 3)
        network.block(members[1], 600)
        await asyncio.sleep(1)
        assert (await status(network, members[1])).states[str(members[1].endpoint)] == "healthy"
        await network.until(lambda: members[1].status.hung)
        assert (
            f"The application on {members[1].endpoint} hangs" in (await status(network, members[0]))["hung"]
        )

    VirtualNetwork().run(main)


def test_only_voters_that_answer_nobody_lead_to_the_advice_to_force():
    async def main(network):
        a, b, c = await start(network, 3)
        network.cut(a, [b, c])
        network.cut(b, c)
        await asyncio.sleep(40)
        found = await status(network, a)
        assert ("Do not force" in found["quorum_lost"], "force-new-cluster" in found.text) == (True, False)
        await network.crash(b, c)
        found = await status(network, a)
        assert found.problems == ["quorum_lost", "no_answer"]
        assert f"Missing: {b.endpoint}, {c.endpoint}" in found["quorum_lost"]
        assert "rapid force-new-cluster" in found["quorum_lost"]
        await a.force_new_cluster()
        await asyncio.sleep(10)
        assert (await status(network, a)).problems == []

    VirtualNetwork().run(main)


@pytest.mark.slow
def test_a_member_that_is_cut_off_is_found_through_the_majority():
    async def main(network):
        a, b, c = await start(network, 3)
        network.cut(a, [b, c])
        await asyncio.sleep(40)
        for asked in (a, b):  # b has removed a, and still leads to it
            found = await status(network, asked)
            assert f"{a.endpoint} cannot connect to {b.endpoint}, {c.endpoint}" in found["broken_link"]
            assert "force-new-cluster" not in found.text

    VirtualNetwork().run(main)


@pytest.mark.slow
@pytest.mark.parametrize("is_healed", [False, True])
def test_a_second_cluster_is_found_through_the_seeds(is_healed):
    async def main(network):
        one, two = [network.address() for _ in range(3)], [network.address() for _ in range(2)]
        network.cut(one, two)
        for address in one:
            await network.add(address, seeds=[*one, two[0]], app=work)
        for address in two:
            await network.add(address, seeds=[*two, one[0]], app=work)
        await asyncio.sleep(60)
        if is_healed:
            network.heal()
            await asyncio.sleep(60)
        found = await status(network, one[1])
        assert (found.problems, len(found.states)) == (["several_clusters"], 5)
        assert (f"Restart {two[0]}, {two[1]}" if is_healed else "same exclusive work") in found.text

    VirtualNetwork().run(main)


@pytest.mark.slow
def test_another_service_at_a_former_address_is_no_second_cluster():
    async def main(network):
        a, _, c = await start(network, 3, cluster_name="shop")
        await network.crash(c)
        await network.until(lambda: a.view.size == 2)
        await network.add(c.endpoint, seeds=[], cluster_name="bank")
        await asyncio.sleep(10)
        found = await status(network, a)
        assert (found.problems, len(found.states)) == ([], 2)
        assert f"{c.endpoint} (refused" in found["failed"]

    VirtualNetwork().run(main)


@pytest.mark.slow
@pytest.mark.parametrize(("fault", "cause"), [("pause", "did not run for"), ("crash", "keeps ending")])
def test_a_flapping_member_is_found_while_it_is_healthy_and_forgotten_later(fault, cause):
    async def main(network):
        a, _, _, victim = await start(network, 4, app=None)
        for _ in range(2):
            network.suspend(victim) if fault == "pause" else await network.crash(victim)
            await asyncio.sleep(15)
            if fault == "pause":
                network.resume(victim)
            else:
                victim = await network.restart(victim)
            await network.until(lambda: a.view.size == 4)
            await asyncio.sleep(5)
        found = await status(network, a)
        assert (found.problems, set(found.states.values())) == (["flapping"], {"healthy"})
        assert f"{victim.endpoint} is flapping: it was removed 2 times" in found["flapping"]
        assert cause in found["flapping"]
        await asyncio.sleep(600)
        assert (await status(network, a)).findings == []

    VirtualNetwork().run(main)


@pytest.mark.slow
def test_a_joiner_with_a_wrong_address_is_found_from_both_sides():
    async def main(network):
        a, b = await start(network, 2)
        listen, wrong = network.address(), network.address()
        joining = asyncio.create_task(network.add(listen, advertise=wrong))
        await asyncio.sleep(12)
        found = await status(network, b)
        assert found.problems == ["joiner_refused"]
        assert f"The joiner {wrong} was refused by {a.endpoint}, {b.endpoint}" in found.text
        assert f"{listen} advertises {wrong}" in (await status(network, listen))["wrong_address"]
        with pytest.raises(rapid.JoinError):
            await joining
        await network.add(wrong)
        assert (await status(network, b)).findings == []

    VirtualNetwork().run(main)


@pytest.mark.slow
def test_a_stuck_lock_is_named_with_its_holder_even_if_waiters_keep_giving_up():
    async def app(cluster):
        async with rapid.locks(cluster) as locks:
            while True:
                try:
                    async with locks.hold("invoice\n7", timeout=5):
                        holders.append(cluster.endpoint)
                        await idle()
                except rapid.WaitTimeout:
                    continue

    async def main(network):
        members = await start(network, 3, app)
        early = await status(network, members[0])
        assert (early.problems, f"held by {holders[0]}" in early["lock"]) == ([], True)
        await asyncio.sleep(31)
        found = await status(network, members[0])
        assert found.problems == ["stuck_lock"]
        assert rf"The lock 'invoice\n7' is held by {holders[0]} for" in found["stuck_lock"]

    holders = []
    VirtualNetwork().run(main)
