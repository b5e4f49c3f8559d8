"""Diagnoses depend on causes, and only the frozen texts of other releases are decoded."""

import json

import pytest

from rapid.protocol import frozen_texts
from tests.support.processes import ROOT, run_python
from tests.virtual.diagnosis.reworded import restore
from tests.virtual.diagnosis.stories import STORIES, tell


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_rewording_every_message_changes_no_diagnosis():
    reworded = json.loads(run_python("-m", "tests.virtual.diagnosis.reworded", cwd=ROOT).stdout)
    for story in STORIES:
        lines = reworded[story.__name__]
        assert [restore(line) for line in lines] == tell(story) != lines


def test_the_texts_on_the_wire_never_change():
    assert frozen_texts.HESITATES == "it has recently heard of a cluster"
    assert frozen_texts.MISMATCH.format("k", 8, 10) == "its k is 8, this cluster's is 10"
    assert {
        "its probes went unanswered",
        "its host refused the connection",
        "the application's health check finds it unhealthy",
    } <= set(frozen_texts.REASONS.values())
