"""The ticket service passes its own test. tests/testing/test_random_faults.py runs it with more seeds."""

import pytest

from examples import tickets


@pytest.mark.slow
def test_the_ticket_service_survives_faults():
    tickets.test_the_service_survives_faults()
