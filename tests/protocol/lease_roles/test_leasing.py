"""Leases on views, between nodes in virtual time (docs/internals/ownership.md)."""

from collections import Counter

import pytest

from rapid.overlay.member import Endpoint
from rapid.protocol.clearance.embargo import embargo_time
from rapid.protocol.lease.drift import DRIFT
from rapid.protocol.messages import Lease, LeaseGrant, LeaseMessage, LeaseQuery, LeaseRequest, Message
from rapid.protocol.node import Node
from rapid.protocol.outputs import LeaseRenewed
from rapid.settings import Settings
from tests.protocol.harness import Net, agree, at, view

T = Settings.lan().lease


def form(net: Net, size: int) -> list[Node]:
    """Form a cluster, and wait until its first hold is over."""
    nodes = net.form(size)
    net.run(embargo_time(net.settings) + T / 4)
    return nodes


def use(net: Net, *nodes: Node) -> None:
    for node in nodes:
        node.use_lease(True, net.now)
        net.settle(node)


def release(net: Net, *nodes: Node) -> None:
    for node in nodes:
        node.release(view(node).cluster_id, view(node).version, net.now)
        net.settle(node)


def leases(net: Net, node: Node) -> list[LeaseRenewed]:
    return [event for event in net.events[node.member.endpoint] if isinstance(event, LeaseRenewed)]


def holds(net: Net, node: Node) -> bool:
    return any(lease.until > net.now for lease in leases(net, node))


@pytest.mark.parametrize("size", [1, 2, 3, 5, 12])
def test_a_lease_is_kept_while_it_is_used_and_no_longer(size: int) -> None:
    net = Net()
    nodes = form(net, size)
    use(net, nodes[-1])
    net.run(0.1)
    for _ in range(100):
        assert holds(net, nodes[-1])
        assert leases(net, nodes[-1])[-1].until <= net.now + T * (1 - DRIFT)
        net.run(0.1)
    nodes[-1].use_lease(False, net.now)
    renewed = len(leases(net, nodes[-1]))
    net.run(3 * T)
    assert len(leases(net, nodes[-1])) == renewed


def test_nobody_sends_a_message_about_leases_while_none_is_used() -> None:
    net = Net()
    sent: Counter[type[Message]] = Counter()

    def count(source: Endpoint, to: Endpoint, message: Message) -> bool:
        sent[type(message)] += 1
        return True

    net.keep = count
    nodes = form(net, 6)
    net.crash(nodes[3])
    net.run(20.0)
    assert not any(sent[kind] for kind in (LeaseRequest, LeaseQuery, LeaseGrant, Lease))
    use(net, nodes[1])
    net.run(3.0)
    assert all(sent[kind] for kind in (LeaseRequest, LeaseQuery, LeaseGrant, Lease))


@pytest.mark.parametrize("size", [2, 3, 4, 5, 8])
def test_a_member_without_a_majority_gets_no_lease(size: int) -> None:
    net = Net()
    nodes = form(net, size)
    use(net, *nodes)
    net.run(1.0)
    minority = nodes[: size // 2]
    there, others = ({node.member.endpoint for node in part} for part in (minority, nodes[size // 2 :]))
    net.blocked |= {(one, other) for one in there for other in others}
    net.run(T)
    assert not any(holds(net, node) for node in minority)
    if size % 2:
        assert all(holds(net, node) for node in nodes[size // 2 :])


@pytest.mark.parametrize("size", [3, 5, 12])
def test_a_lease_outlives_its_keeper(size: int) -> None:
    """Another one is asked before the lease ends."""
    net = Net()
    nodes = form(net, size)
    use(net, *nodes)
    net.run(3.0)
    keeper = min(nodes, key=lambda node: node.node_id)
    net.crash(keeper)
    others = [node for node in nodes if node is not keeper]
    for _ in range(100):
        net.run(0.02)
        assert all(holds(net, node) for node in others)


def test_a_version_is_settled_when_all_members_have_released_it() -> None:
    net = Net()
    nodes = form(net, 4)
    use(net, *nodes)
    net.run(2 * T)  # first it waits for leases of former members
    joiner = net.add(9, 0)
    assert net.until(lambda: agree([*nodes, joiner], 5))
    version = view(nodes[0]).version
    use(net, joiner)
    release(net, *nodes[1:])
    net.run(1.0)
    assert not any(lease.settled for lease in leases(net, joiner))
    release(net, nodes[0])
    net.run(0.01)
    assert [lease.version for lease in leases(net, joiner) if lease.settled] == [version]


def test_former_owners_learn_when_all_members_have_installed_a_version() -> None:
    net = Net()
    nodes = form(net, 6)
    use(net, *nodes)
    net.run(2 * T)
    late = nodes[2]
    net.keep = lambda _, to, message: to != late.member.endpoint
    joiner = net.add(9, 0)
    others = [node for node in (*nodes, joiner) if node is not late]
    assert net.until(lambda: agree(others, 7))
    version = view(joiner).version
    use(net, joiner)
    net.run(0.05 * T)
    assert view(late).version < version
    assert not any(lease.installed for lease in leases(net, nodes[0]) if lease.version == version)
    net.keep = lambda *_: True
    assert net.until(lambda: view(late).version == version)
    net.run(0.1 * T)
    assert leases(net, nodes[0])[-1].installed
    assert not leases(net, nodes[0])[-1].settled, "nobody has released it"


def test_a_version_is_settled_soon_although_a_joiner_has_learned_of_it_after_the_keeper() -> None:
    """What the keeper asks a process that is not a member yet gets no answer."""
    net = Net()
    nodes = form(net, 4)
    use(net, *nodes)
    net.run(3 * T)
    net.keep = lambda _, to, message: to != at(9) or not isinstance(message, LeaseQuery)
    joiner = net.add(9, 0)
    assert net.until(lambda: agree([*nodes, joiner], 5))
    release(net, *nodes)
    net.run(0.1 * T)
    net.keep = lambda *_: True
    use(net, joiner)
    net.run(0.05 * T)
    assert leases(net, joiner)[-1].settled


def test_a_version_is_not_settled_while_a_member_that_failed_may_have_a_lease() -> None:
    net = Net()
    nodes = form(net, 5)
    use(net, *nodes)
    net.run(1.0)
    gone = nodes.pop()
    net.crash(gone)
    asked = leases(net, gone)[-1].until - T * (1 - DRIFT)
    assert net.until(lambda: all(view(node).size == 4 for node in nodes))
    version = view(nodes[0]).version
    release(net, *nodes)
    assert net.until(
        lambda: any(lease.settled and lease.version == version for lease in leases(net, nodes[0]))
    )
    assert asked + T * (1 + DRIFT) <= net.now < asked + T * (1 + DRIFT) + 0.1


def test_a_version_is_settled_at_once_after_a_departure() -> None:
    net = Net()
    nodes = form(net, 5)
    use(net, *nodes)
    net.run(3 * T)
    leaver = nodes.pop()
    leaver.use_lease(False, net.now)
    leaver.leave(net.now)
    net.settle(leaver)
    assert net.until(lambda: all(view(node).size == 4 for node in nodes))
    release(net, *nodes)
    net.run(0.02)
    assert leases(net, nodes[0])[-1].settled


def test_a_member_leaves_when_its_lease_has_ended_unless_it_has_released() -> None:
    net = Net()
    nodes = form(net, 4)
    use(net, nodes[1])
    net.run(1.0)
    until = leases(net, nodes[1])[-1].until
    nodes[1].leave(net.now)
    net.settle(nodes[1])
    assert net.until(lambda: view(nodes[0]).size == 3)
    assert net.now > until


def test_a_lease_counts_from_the_question_to_the_voters() -> None:
    """Although the second member asks the keeper later, and the voters are not asked again."""
    net = Net()
    nodes = form(net, 5)
    first, second = sorted(nodes, key=lambda node: node.node_id)[1:3]
    asked = net.now
    use(net, first)
    net.time.after(0.1, use, net, second)
    net.run(0.1)
    net.run(0.05)
    [lease] = leases(net, second)
    assert lease.until <= asked + 0.02 + T * (1 - DRIFT)


def test_a_lease_counts_from_its_request_however_late_the_answer_comes() -> None:
    net = Net()
    nodes = form(net, 3)
    user = max(nodes, key=lambda node: node.node_id)  # others are asked before itself
    late: list[Lease] = []

    def hold_back(source: Endpoint, to: Endpoint, message: Message) -> bool:
        if isinstance(message, Lease):
            late.append(message)
        return not isinstance(message, Lease)

    net.keep = hold_back
    use(net, user)
    asked = net.now
    net.run(0.08)
    user.receive(late[0], net.now)
    net.settle(user)
    assert leases(net, user)[0].until <= asked + T * (1 - DRIFT)


def test_members_with_other_durations_give_each_other_no_lease() -> None:
    net = Net()
    nodes = form(net, 2)
    net.settings = Settings.lan(lease=3.0)
    other = net.add(5, 0)
    net.run(2.0)
    use(net, other)
    net.run(2.0)
    assert not leases(net, other)
    assert sum(node.stats["rejected:lease_of_other_duration"] for node in (*nodes, other))


def test_answers_to_an_earlier_process_do_not_count() -> None:
    net = Net()
    nodes = form(net, 3)
    late: list[Message] = []

    def watch(source: Endpoint, to: Endpoint, message: Message) -> bool:
        if isinstance(message, Lease):
            late.append(message)
        return True

    net.keep = watch
    use(net, nodes[1], nodes[2])
    net.run(0.5)
    answers = [message for message in late if isinstance(message, LeaseMessage)]
    assert answers
    fresh = net.add(1, 0)  # the same address
    net.blocked |= {(at(0), at(1)), (at(2), at(1))}
    assert fresh.configuration is None or not leases(net, fresh)
    for message in answers:
        fresh.receive(message, net.now)
    assert not [event for event in fresh.drain() if isinstance(event, LeaseRenewed)]
