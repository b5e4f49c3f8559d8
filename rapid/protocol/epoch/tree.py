"""The routes to and from the root of the convergecast. They use only the connections of the probes.

A member connects to its subjects. So alerts climb towards the root from observers to subjects, and a proposal
descends from the root along other edges, again from observers to subjects. Each member computes its own part
of both trees from the configuration.
"""

from collections import deque
from collections.abc import Collection, Iterator

from rapid.overlay.configuration import Configuration
from rapid.overlay.member import Endpoint


def find_root(configuration: Configuration, reported: Collection[Endpoint]) -> Endpoint:
    """Return the first voter that is not reported. It is also the first to coordinate a classic round."""
    return next((voter for voter in configuration.voters if voter not in reported), configuration.voters[0])


def find_parent(
    configuration: Configuration, root: Endpoint, subjects: Collection[Endpoint]
) -> Endpoint | None:
    """Return the subject that a breadth-first search from the root along the observers reaches first.

    All members search in the same order, so their choices form a tree with at most K children per member.
    Each member's neighbours cost K sorted blocks of the rings, so the search takes its last step from this
    end. It then looks up K + N/K³ members instead of N/K².
    """
    if root in subjects:
        return root
    goals = {further for subject in subjects for further in configuration.subjects(subject)}
    last = next(filter(goals.__contains__, _search(configuration, root)), None) if goals else None
    return None if last is None else next(one for one in configuration.observers(last) if one in subjects)


def _search(configuration: Configuration, root: Endpoint) -> Iterator[Endpoint]:
    """Yield the members breadth first, along the observers."""
    yield root
    seen, queue = {root}, deque([root])
    while queue:
        for observer in configuration.observers(queue.popleft()):
            if observer not in seen:
                yield observer
                seen.add(observer)
                queue.append(observer)


def find_branch(configuration: Configuration, member: Endpoint) -> tuple[Endpoint | None, list[Endpoint]]:
    """Return a member's parent and children in the tree that the first voter's proposal descends.

    The parent is the first of the member's observers that are nearest to that voter. The order of the rings
    is random, so the branches have similar sizes, and a silent member rarely cuts off many votes.
    """
    observers, subjects, root = configuration.observers, configuration.subjects, configuration.voters[0]
    if member == root:
        return None, list(dict.fromkeys(subjects(root)))
    nearer, level = {root}, {root}
    while nearer.isdisjoint(observers(member)):
        level = {subject for observer in level for subject in subjects(observer)} - nearer
        nearer |= level

    def is_as_near(other: Endpoint) -> bool:
        return other in nearer or not nearer.isdisjoint(observers(other))

    farther = (subject for subject in dict.fromkeys(subjects(member)) if not is_as_near(subject))
    children = [subject for subject in farther if next(filter(is_as_near, observers(subject))) == member]
    return next(filter(nearer.__contains__, observers(member))), children
