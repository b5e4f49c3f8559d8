"""Bad answers during a partition give no shard two owners, and the worlds catch the loss of each rule."""

from functools import partial
from math import inf

import pytest

from rapid.protocol.clearance.listing import Listing
from tests.support.markers import verify_except

from .flapping import run_flapping


def ignore_failures(record):
    return lambda self, addresses, *times: bool(addresses) and record(self, addresses, *times)


def rely_on_brief_listings(record):
    def planted(self, *answer):
        self._steady_until = inf
        return record(self, *answer)

    return planted


@pytest.mark.parametrize("seed", verify_except(range(12), 0))
def test_each_shard_has_one_owner(seed):
    run_flapping(seed)


@pytest.mark.slow
@pytest.mark.parametrize(("plant", "fault"), [(ignore_failures, "fails"), (rely_on_brief_listings, "hangs")])
def test_a_planted_bug_is_caught(plant, fault, monkeypatch):
    monkeypatch.setattr(Listing, "record", plant(Listing.record))
    with pytest.raises(AssertionError, match="both work"):
        list(map(partial(run_flapping, faults=[fault]), range(200)))
