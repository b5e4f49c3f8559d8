"""The history says what a view changed when it changed no member."""

from rapid._tools.agent.view_history import ViewHistory
from rapid.overlay.agreed_values import AgreedValues, Value
from rapid.overlay.configuration import Configuration
from rapid.views.translator import view_of
from rapid.views.view import ViewChange
from tests.tools.agent.stub import CLUSTER, at, member


def test_a_view_names_the_values_that_it_wrote_and_the_members_that_only_changed_blocks() -> None:
    history, members = ViewHistory(10, ""), (member(0), member(1))
    history.changed(ViewChange(view_of(Configuration.of(CLUSTER, 1, members, 10)), members, ()))
    values = AgreedValues([Value("schedule/job", 1, b"tick")])
    tick = view_of(Configuration.of(CLUSTER, 2, members, 10, values))
    assert history.changed(ViewChange(tick, (), ()))["written"] == ["schedule/job"]
    report = history.changed(ViewChange(tick, (), (), (member(0), member(1, metadata={"role": "db"}))))
    assert (report["offered"], "written" in report) == ([str(at(0))], False)
