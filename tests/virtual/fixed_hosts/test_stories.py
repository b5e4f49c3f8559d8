"""No story ends worse than with a release, and the stories show the faults of 0.6.0."""

import pytest

from tests.support.markers import slow_for
from tests.virtual.fixed_hosts.stories import (
    FORCED,
    LAYOUTS,
    MUTE,
    TWO_OWNERS,
    WORKS,
    Story,
    Telling,
    compare,
    stories,
)


def after_restart(layout, restarted, *steps):
    return Story(layout, (("form",), ("restart", *restarted), ("await_founder",), *steps))


FAULTS = {
    "a lone founder": (after_restart("seeds", (1, 2), ("crash", 1, 2)), MUTE, FORCED),
    "a worker is no seed": (after_restart("worker", (1, 2), ("cut", 1, 2), ("linger",)), TWO_OWNERS, WORKS),
    "nor are voters": (
        after_restart("voting workers", (1, 2, 3), ("cut", 1, 2), ("linger",)),
        TWO_OWNERS,
        WORKS,
    ),
    "a seedless founder": (
        Story("seedless", (("cut", 1, 2), *(("start", n) for n in range(4)))),
        TWO_OWNERS,
        WORKS,
    ),
    "a seedless survivor": (
        after_restart("seedless", (1, 3), ("cut", 1, 2, 3), ("pause", 0)),
        TWO_OWNERS,
        WORKS,
    ),
}


@pytest.mark.parametrize("name", slow_for(FAULTS, "a lone founder"))
def test_a_fault_of_a_release_is_found_and_mended(name):
    story, before, outcome = FAULTS[name]
    assert story in stories(story.layout)
    assert compare(story) == outcome
    assert Telling(story, "0.6.0").finish() == before


@pytest.mark.verify
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.bulk
def test_all_stories(layout):
    for story in stories(layout):
        try:
            compare(story)
        except AssertionError as error:
            error.add_note(repr(story))
            raise
