"""Diagnoses depend on causes, and only the frozen texts of other releases are decoded."""

import json

import pytest

from rapid._tools.agent.diagnosis import diagnose
from rapid._tools.agent.inquiry import _parse_report
from rapid.protocol import frozen_texts
from rapid.testing import virtual
from tests.support.processes import ROOT, run_python
from tests.virtual.diagnosis.operator import Operator
from tests.virtual.diagnosis.reworded import restore
from tests.virtual.diagnosis.stories import STORIES, tell


@pytest.mark.verify
@pytest.mark.timeout(600)
def test_rewording_every_message_changes_no_diagnosis():
    reworded = json.loads(run_python("-m", "tests.virtual.diagnosis.reworded", cwd=ROOT).stdout)
    for story in STORIES:
        lines = [line for line in reworded[story.__name__] if not line.startswith("FROZEN")]
        assert [restore(line) for line in lines] == tell(story) != lines


def test_the_texts_on_the_wire_are_those_of_earlier_releases():
    assert frozen_texts.HESITATES == "it has recently heard of a cluster"
    assert frozen_texts.MISMATCH.format("k", 8, 10) == "its k is 8, this cluster's is 10"
    assert {
        "its probes went unanswered",
        "its host refused the connection",
        "the application's health check finds it unhealthy",
    } <= set(frozen_texts.REASONS.values())


OLD_REASONS = [
    ("evicted", "it was evicted 3 times in a row, so its links must work for another 9 s", "ends the wait"),
    ("evicted", "its observers reported that it got no lease while other members did", "ask the platform"),
    ("joining", "no seed answered; the seed provider: it returned no seeds", "name servers"),
    ("joining", "seed a:1 cannot be reached; a:1: its name does not resolve", "name servers"),
    ("healthy", "because this new cluster waits for 2 of its seeds", "Start those seeds"),
    ("healthy", "because the witness has not listed a:1 for 8 s", "ask the platform"),
    ("healthy", "the witness does not list a:1, where another cluster of this name may", "other release"),
]


@virtual
async def test_only_a_report_without_causes_is_read_by_its_phrases(network):
    first, _ = await network.start(2)
    healthy, other = await Operator(network).inquire(first)
    report = other.report | {"witness": True, "work_blocked": True}
    del report["causes"], report["heard_from"]

    def advise(**keys):
        other.report = _parse_report(json.dumps(report | keys).encode())
        return " ".join(finding.remedy for finding in diagnose([healthy, other]))

    for state, reason, remedy in OLD_REASONS:
        assert remedy in advise(state=state, reason=reason)
        causes = other.report["causes"]
        assert remedy in advise(state=state, reason="other words", causes=causes)
        assert remedy not in advise(state=state, reason=reason, causes=[])
