import pytest

from rapid.protocol.epoch import audience


@pytest.fixture
def observers_report_requests(monkeypatch):
    """Behave as with a member of 0.11.0, where the root proposes a leave without a wait or a probe."""
    monkeypatch.setattr(audience, "LEVEL_OWN_REQUESTS", 99)
