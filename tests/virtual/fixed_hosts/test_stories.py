"""Each story ends with one owner, or with a message whose remedy leads to one."""

from random import Random

import pytest

from tests.support.markers import slow_for, verify_except
from tests.virtual.fixed_hosts.stories import (
    FORCED,
    LAYOUTS,
    WORKS,
    Story,
    judge,
    stories,
)


def after_restart(layout, restarted, *steps):
    return Story(layout, (("form",), ("restart", *restarted), ("await_founder",), *steps))


SAMPLE = {
    "a lone founder": (after_restart("seeds", (1, 2), ("crash", 1, 2)), FORCED),
    "a worker is no seed": (after_restart("worker", (1, 2), ("cut", 1, 2), ("linger",)), WORKS),
    "nor are voters": (
        after_restart("voting workers", (1, 2, 3), ("cut", 1, 2), ("linger",)),
        WORKS,
    ),
    "a seedless founder": (
        Story("seedless", (("cut", 1, 2), *(("start", n) for n in range(4)))),
        WORKS,
    ),
    "a seedless survivor": (
        after_restart("seedless", (1, 3), ("cut", 1, 2, 3), ("pause", 0)),
        WORKS,
    ),
}


@pytest.mark.parametrize("name", slow_for(SAMPLE, "a lone founder"))
def test_a_sample(name):
    story, outcome = SAMPLE[name]
    assert story in stories(story.layout)
    assert judge(story) == outcome


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("count", verify_except([4, 40], 4))
@pytest.mark.parametrize("layout", LAYOUTS)
def test_stories_of_each_layout(layout, count):
    """``python -m tests.virtual.fixed_hosts`` runs all."""
    for story in Random(count).sample(list(stories(layout)), count):
        try:
            judge(story)
        except AssertionError as error:
            error.add_note(repr(story))
            raise
