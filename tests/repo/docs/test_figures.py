"""The committed figures are those that their scripts draw now."""

import importlib.util
from xml.etree import ElementTree

import pytest

from .blocks import ROOT

FIGURES = ROOT / "docs" / "figures"


def load_script(name):
    spec = importlib.util.spec_from_file_location(f"figures_{name}", FIGURES / f"{name}.py")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


DRAWINGS = {
    "view-change.svg": ("view_change", load_script("view_change").picture),
    **{
        name: (script, draw)
        for script in ("concepts", "mechanisms")
        for name, draw in load_script(script).FIGURES.items()
    },
}


@pytest.mark.parametrize("name", DRAWINGS)
def test_a_figure_equals_the_committed_one(name):
    script, draw = DRAWINGS[name]
    drawn = draw()
    ElementTree.fromstring(drawn)
    assert drawn == (FIGURES / name).read_text(encoding="utf-8"), f"run python docs/figures/{script}.py"


def test_a_recording_becomes_the_screens_that_a_terminal_shows():
    demo = load_script("demo")
    pieces = [
        (0.0, "one\r\n\x1b[31mt"),
        (0.01, "wo\x1b[0m"),  # the rest of the same screen
        (1.0, "\r\x1b[2K\x1b[1A\x1b[2Kthree"),
        (2.0, "\x1b[?25h"),  # changes nothing
    ]
    screens = list(demo.screens(pieces))
    seen = [["".join(character for character, _ in line) for line in screen] for _, screen in screens]
    assert seen == [["one", "two"], ["three", ""]]
    assert {colour for _, colour in screens[0][1][1]} == {"r"}
    drawn = ElementTree.fromstring(demo.picture("rapid demo", screens))
    texts = [span.text for span in drawn.iter() if span.tag.endswith("tspan")]
    assert texts == ["$", "rapid\N{NO-BREAK SPACE}demo", "one", "three", "two"]
