"""The worlds with a stream of views notice when it starves something."""

from rapid.protocol.epoch.writes import Writes
from rapid.simulation.random_worlds.churn import Churn


def test_a_pause_that_each_view_restarts_is_found(monkeypatch):
    monkeypatch.setattr(Writes, "follow", lambda *_: None)
    assert "starvation" in Churn(0).run().problem
