"""Every way of one lease to a member that is then removed, with the real lease roles of each process.

No later version may be settled before that lease has expired. One lease is enough, because further messages
only make a member recall a later time. Messages take no time, because a delay does the same.

A *story* chooses each of these, and the search tries all combinations:

- the voters, with or without state files and a seat;
- the lease's path from the holder over up to two relays to any keeper, and the majority that grants it;
- whether the grants are fresh or reused, and whether a request travels with a grant;
- the following cuts: failures of any set of members, leaves, joins, and votes that are taken or given up;
- one *twist*: the clocks' rates, or a member that restarts, skips versions, keeps no record or still drains.
"""

from collections import Counter, deque
from dataclasses import replace
from itertools import combinations, pairwise, permutations
from math import inf
from random import Random
from types import SimpleNamespace
from typing import NamedTuple

from rapid.overlay.configuration import Configuration
from rapid.overlay.cut import Cut, Removal
from rapid.overlay.member import Endpoint, Member
from rapid.protocol.lease_roles.leasing import Leasing
from rapid.protocol.messages import Lease, LeaseGrant, LeaseQuery, LeaseRequest
from rapid.protocol.outputs import Send
from rapid.settings import Settings
from tests.protocol.builders import new_context
from tests.protocol.fakes import CLUSTER
from tests.support.node_ids import id_of

SETTINGS = Settings()
SLOW, FAST = 0.9, 1.1
LEASED_AT, FIRST_CUT_AT, STEP = 20.0, 21.0, 0.2
"""True times. The first view is installed at 0, and ``STEP`` separates reused grants, and cuts."""
ROUNDING = 1e-9
TWISTS = "restarts", "skips", "keeps no record", "drains"


class Story(NamedTuple):
    view: Configuration
    path: tuple[Endpoint, ...]
    """The holder, the relays and the keeper. A holder may be its own keeper."""
    granters: tuple[Endpoint, ...]
    timing: str
    changes: tuple[tuple[Cut, Configuration], ...]
    twist: tuple[str, Endpoint | None]


class Process:
    """The lease roles of one process. Its clock is fast, which shortens its waits, unless a story says so."""

    def __init__(self, me, rate):
        self.me, self.rate, self.keeps_record = me, rate, True
        self.context = new_context(me, SETTINGS, Random(me.port), {})
        self.lease = self.context.lease

    def install(self, view, cut, at, *, grants=True):
        votes = view.votes(self.me)
        epoch = SimpleNamespace(configuration=view, votes=votes, grants_leases=votes and grants, on_leased=id)
        self.lease.begin(view, cut, at * self.rate)
        self.leasing = Leasing(self.context, epoch)
        if not self.keeps_record:
            grant = self.leasing._grant
            self.leasing._grant = lambda *args, **options: replace(grant(*args, **options), recalled=None)

    def hear(self, message, at):
        """Handle a message, and return those that it causes, with their recipients."""
        self.leasing.receive(message, at * self.rate)
        return [(one.to, one.message) for one in self.context.outbox.drain() if isinstance(one, Send)]

    def make_request(self, at, *, relay):
        self.lease.use(True, at * self.rate)
        _, request = self.lease.ask(at * self.rate)[0]
        return replace(request, relay=relay)


def obtain_lease(story, processes):
    """Get the holder a lease along the story's path, and return the true time at which it ends."""
    view, path, keeper = story.view, story.path, story.path[-1]
    toward_holder = {later: earlier for earlier, later in pairwise(path)}
    queried = {*story.granters, *(path[-2:] if story.timing == "attached" else ())} - {keeper}

    def deliver(first, message, at):
        pending, has_queried = deque([(first, message)]), False
        while pending:
            receiver, message = pending.popleft()
            for to, caused in processes[receiver].hear(message, at):
                if isinstance(caused, LeaseQuery) and not has_queried:
                    has_queried = True
                    pending += [(voter, caused) for voter in sorted(queried)]
                elif isinstance(caused, LeaseGrant) or (
                    isinstance(caused, Lease) and to == toward_holder.get(receiver)
                ):
                    pending.append((to, caused))

    hops, at = list(pairwise(path)) or [(keeper, keeper)], LEASED_AT
    if story.timing != "fresh":
        hops.reverse()
        if story.timing == "attached":
            asker = processes[hops.pop(0)[0]]
            asker.lease.use(True, at * asker.rate)
            asker.leasing._ask = lambda now: [(keeper, asker.lease.ask(now)[0][1])]
        deliver(keeper, LeaseRequest(keeper, CLUSTER, view.version, 0, SETTINGS.lease), at)
    for asker, asked in hops:
        at += 0.0 if story.timing == "fresh" else STEP
        deliver(asked, processes[asker].make_request(at, relay=asked != keeper), at)
    holder = processes[path[0]]
    assert holder.lease.until > FIRST_CUT_AT * holder.rate, f"the holder has no lease: {story}"
    return holder.lease.until / holder.rate


def find_settlement(view, processes, at):
    """Let the first voter ask all members, and return the true time at which the version is settled."""
    first = processes[view.first_voter]
    pending = deque([(first.me, LeaseRequest(first.me, CLUSTER, view.version, 0, SETTINGS.lease))])
    while pending:
        to, message = pending.popleft()
        pending += [one for one in processes[to].hear(message, at) if not isinstance(one[1], LeaseRequest)]
    keeper, now = first.leasing._keeper, at * first.rate
    while not keeper.settled and (now := keeper.due) < 100.0:
        keeper.wake(now)
    return now / first.rate if keeper.settled else inf


def tell(story):
    """Return when the lease ends, when the last cut is installed, and when its version is settled."""
    (twist, twisted), last = story.twist, story.changes[-1][1]

    def start(me):
        is_slow = me == story.path[0] or twist == ("slow keeper" if me == last.first_voter else "slow others")
        processes[me] = Process(me, SLOW if is_slow else FAST)
        processes[me].keeps_record = (twist, twisted) != ("keeps no record", me)
        return processes[me]

    processes, at = {}, FIRST_CUT_AT
    for me in list_participants(story.view):
        start(me).install(story.view, None, 0.0, grants=me in story.granters)
    ends = obtain_lease(story, processes)
    if twist == "restarts":
        start(twisted).install(story.view, None, at)
    for cut, view in story.changes:
        at += STEP
        for me in list_participants(view):
            is_new, skips = me not in processes, (twist, twisted) == ("skips", me)
            if view is last or not skips:
                (start(me) if is_new else processes[me]).install(view, None if is_new or skips else cut, at)
    for me in last.endpoints:
        lease = processes[me].lease
        lease.use((twist, twisted) == ("drains", me), at)
        lease.release(CLUSTER, story.view.version)
    return ends, at, find_settlement(last, processes, at)


def search(members, cuts):
    """Tell all stories, and count those that settle within a lease of their last cut, and the rest."""
    counts = Counter()
    for story in list_stories(members, cuts):
        ends, changed, settled = tell(story)
        assert settled >= ends - ROUNDING, f"settled at {settled}, with a lease until {ends}: {story}"
        assert (settled == inf) == (story.twist[0] == "drains"), f"settled at {settled}: {story}"
        counts["sooner" if settled < changed + SETTINGS.lease - ROUNDING else "waits"] += 1
    return counts


# -- the choices


def list_stories(members, cuts):
    for view in list_views(members):
        histories = {holder: list(list_histories(view, holder, cuts)) for holder in view.endpoints}
        for path, granters in list_ways(view):
            for changes in histories[path[0]]:
                for timing in ("fresh", "reused", "attached")[: 1 if len(path) == 1 else 3]:
                    for twist in list_twists(view, changes[-1][1]):
                        yield Story(view, path, granters, timing, changes, twist)


def make_member(number, *, votes=True, durable=False):
    return Member(Endpoint("m", 1 + number), id_of(number, durable=durable), votes=votes)


def list_participants(view):
    return [*view.endpoints, *(seat.endpoint for seat in view.seats)]


def list_views(size):
    """Yield the first views: any number of voters, or three durable ones, of which one may be out."""
    for voters in range(1, size + 1):
        yield Configuration.of(CLUSTER, 1, [make_member(n, votes=n < voters) for n in range(size)], 3)
    *durable, seat = (make_member(n, votes=n < 2 or n == size - 1, durable=True) for n in range(size))
    yield Configuration.of(CLUSTER, 1, [*durable, seat], 3)
    yield Configuration.of(CLUSTER, 1, durable, 3, seats=(seat,))


def list_ways(view):
    """Yield each path with each majority, except those that differ only in the members' names."""
    seen, everyone = set(), list_participants(view)
    for path in (path for length in range(1, 5) for path in permutations(everyone, length)):
        if not view.votes(path[-1]) or not all(one in view for one in (path[0], *path[:-1])):
            continue
        for granters in combinations(view.voters, view.voter_count // 2 + 1):
            roles = [
                (path.index(one) if one in path else -1, one in granters, view.votes(one), one in view)
                for one in everyone
            ]
            if (key := tuple(sorted(roles))) not in seen:
                seen.add(key)
                yield path, granters


def list_histories(view, holder, cuts, *, has_failed=False):
    """Yield each sequence of up to so many cuts in which the holder is removed as failed."""
    for cut in list_cuts(view) if cuts else ():
        removals = [gone for gone in cut.removed if gone.endpoint == holder and not has_failed]
        if view.problem(cut) or not view.size_after(cut) or any(gone.left for gone in removals):
            continue
        change, is_out = (cut, view.apply(cut)), has_failed or bool(removals)
        if is_out:
            yield (change,)
        for rest in list_histories(change[1], holder, cuts - 1, has_failed=is_out):
            yield change, *rest


def list_cuts(view):
    for count in range(1, view.size):
        for failed in combinations(view.members, count):
            yield Cut.of(Removal(one.endpoint, one.node_id) for one in failed)
    for one in (*view.members, *view.seats):
        yield Cut.of([Removal(one.endpoint, one.node_id, left=True)])
    for one in view.members:
        yield Cut.of(updated=[replace(one, votes=not one.votes)])
    for one in (*view.seats, make_member(10 + view.version)):
        yield Cut.of(joined=[one])


def list_twists(view, last):
    yield from ((clocks, None) for clocks in ("none", "slow keeper", "slow others"))
    yield from ((twist, one) for one in last.endpoints if one in view for twist in TWISTS)
