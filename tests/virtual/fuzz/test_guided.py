"""The inputs that the fuzzer starts with, and the replacement where there is no fuzzer."""

import sys
from pathlib import Path
from typing import get_args

import pytest

from rapid.protocol.messages import Message
from tests.support.processes import run_python

from . import guided, seeds, targets


def test_the_fuzzers_first_inputs_have_a_message_of_every_type() -> None:
    assert set(map(type, seeds.longest_messages())) == set(get_args(Message))
    for one in seeds.codec():
        targets.codec(one)


@pytest.mark.slow
def test_the_fuzzers_first_scripts_run_without_a_failure() -> None:
    scripts = seeds.node()
    assert len(scripts) > 10
    for script in scripts:
        assert len(script) <= guided.LONGEST
        targets.node(script)


@pytest.mark.first_case
@pytest.mark.parametrize("target", ["codec", "node"])
def test_an_input_can_be_replayed(target: str, tmp_path: Path) -> None:
    kept = tmp_path / "found"
    kept.write_bytes(seeds.of(target)[0])
    run_python(
        "-m", "tests.virtual.fuzz.guided", target, "--replay", str(kept), cwd=Path(__file__).parents[3]
    )


@pytest.mark.slow
@pytest.mark.parametrize("target", ["codec", "node"])
def test_without_a_fuzzer_inputs_are_drawn_at_random(
    target: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setitem(sys.modules, "atheris", None)
    monkeypatch.setattr(sys, "argv", ["guided", target, "--seconds", "1"])
    assert guided.main() == 0
    said = capsys.readouterr().out
    assert "No atheris for Python" in said
    assert "none that broke anything" in said


@pytest.mark.slow
def test_without_a_fuzzer_a_failing_input_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    def breaks(data: bytes) -> None:
        assert not data

    monkeypatch.setitem(sys.modules, "atheris", None)
    monkeypatch.setattr(targets, "codec", breaks)
    monkeypatch.setattr(sys, "argv", ["guided", "codec", "--seconds", "1"])
    with pytest.raises(AssertionError):
        guided.main()
