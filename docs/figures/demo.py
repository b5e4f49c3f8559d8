"""The moving picture of `rapid demo`, made from a real run.

python docs/figures/demo.py          run it, and write demo.svg beside this file
"""

import fcntl
import os
import pty
import re
import struct
import sys
import termios
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator
from html import escape
from itertools import groupby, pairwise
from pathlib import Path

COLUMNS, ROWS = 106, 24
CELL, LINE, MARGIN, BAR = 8, 19, 18, 36
"""Pixels: the width of a character, the height of a line, the space around the text, the window's title."""
PROMPT, STEP, LAST = 1.0, 1.4, 7.0
"""Seconds: how long the prompt is alone, the least that a step is shown, and how long the end stays."""
FAST = 10
"""How many times as fast the processes start in the picture, since nothing else happens meanwhile."""
GREY = "#4a5462"
COLOURS = {"31": "r", "32": "g", "33": "y", "34": "b", "35": "m", "36": "c", "2": "d", "9": "s"}
STYLE = """
text{font:13px ui-monospace,SFMono-Regular,Menlo,Consolas,"DejaVu Sans Mono",monospace; fill:#d7dce2}
.r{fill:#ff7b72} .g{fill:#7ee787} .y{fill:#f2cc60} .b{fill:#79c0ff} .m{fill:#d2a8ff} .c{fill:#76e3ea}
.d{fill:#6b7683} .s{text-decoration:line-through}
@media (prefers-reduced-motion:reduce){
.passing{visibility:hidden!important} .last{visibility:visible!important}}
"""

type Line = tuple[tuple[str, str], ...]
"""Its characters, each with the classes of its colour."""


def record(command: list[str]) -> Iterator[tuple[float, str]]:
    """What the command writes to a terminal, each piece with its time in seconds."""
    if sys.platform == "win32":
        raise OSError("a recording needs a terminal of Unix")
    process, terminal = pty.fork()
    if process == 0:
        os.environ["TERM"] = "xterm-256color"
        os.execvp(command[0], command)
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("HHHH", ROWS, COLUMNS, 0, 0))
    try:
        while data := os.read(terminal, 65536):
            yield time.monotonic(), data.decode()
    except OSError:  # Linux reports the end of the command like this
        os.waitpid(process, 0)


def screens(pieces: Iterable[tuple[float, str]]) -> Iterator[tuple[float, list[Line]]]:
    """The lines on the terminal whenever they have changed, by the few sequences that a live table uses."""
    lines: defaultdict[int, Line] = defaultdict(tuple)
    row, colour, shown = 0, "", list[Line]()
    for (at, text), (following, _) in pairwise([*pieces, (float("inf"), "")]):
        for number, command, character in re.findall(r"\x1b\[([?\d;]*)([A-Za-z])|([^\x1b\r])", text):
            if command == "m":
                colour = " ".join(COLOURS[part] for part in number.split(";") if part in COLOURS)
            elif command == "A":
                row -= int(number)
            elif command == "K":
                lines[row] = ()
            elif character == "\n":
                row += 1
            elif character:
                lines[row] += ((character, colour),)
        now = [lines[number] for number in range(max(lines, default=-1) + 1)]
        # one screen may come in several pieces
        if now != shown and following - at > 0.02:
            shown = now
            yield at, now


def picture(command: str, moments: list[tuple[float, list[Line]]]) -> str:
    """The screens one after the other, for ever. A line is drawn once for each time that it is shown."""
    begins = [PROMPT]
    for (at, screen), (following, _) in pairwise(moments):
        started = any("join" in "".join(character for character, _ in line) for line in screen)
        begins.append(begins[-1] + (max(following - at, STEP) if started else (following - at) / FAST))
    whole = begins[-1] + LAST
    rows = max(len(screen) for _, screen in moments)
    drawn = [_text(0, (("$", "g"), *((character, "") for character in f" {command}")))]
    for row in range(rows):
        lines = [screen[row] if row < len(screen) else () for _, screen in moments]
        runs = [next(run) for _, run in groupby(zip(lines, begins, strict=True), key=lambda pair: pair[0])]
        for (line, begin), (_, end) in pairwise([*runs, ((), whole)]):
            drawn.append(_text(row + 1, line, (begin / whole, end / whole), f"{whole:.1f}s"))
    width, height = COLUMNS * CELL + 2 * MARGIN, BAR + LINE * (rows + 1) + MARGIN
    window = f'width="{width - 2}" height="{height - 2}" rx="9" fill="#14181e" stroke="{GREY}"'
    return "\n".join(
        (
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}">',
            f"<style>{STYLE}</style>",
            f'<rect x="1" y="1" {window}/>',
            *(f'<circle cx="{x}" cy="18" r="5.5" fill="{GREY}"/>' for x in (22, 40, 58)),
            *filter(None, drawn),
            "</svg>\n",
        )
    )


def _text(row: int, line: Line, shown: tuple[float, float] = (0, 1), duration: str = "") -> str:
    """A line, visible for that part of the duration; as wide as on a terminal, whatever the font is."""
    spans, column = "", 0
    for colour, run in groupby(line, key=lambda cell: cell[1]):
        text = "".join(character for character, _ in run)
        if inked := text.strip():
            x, length = MARGIN + CELL * (column + text.index(inked)), CELL * len(inked)
            inked = escape(inked).replace(" ", "\N{NO-BREAK SPACE}")
            spans += f'<tspan x="{x}" textLength="{length}" class="{colour}">{inked}</tspan>'
        column += len(text)
    if spans and duration:
        values, times = "hidden;visible", f"0;{shown[0]:.4f}"
        if shown[1] < 1:
            values, times = f"{values};hidden", f"{times};{shown[1]:.4f}"
        spans += (
            f'<animate attributeName="visibility" values="{values}" keyTimes="{times}" dur="{duration}"'
            ' calcMode="discrete" repeatCount="indefinite"/>'
        )
    kind = "last" if shown[1] == 1 else "passing"
    return spans and f'<text y="{BAR + LINE * (row + 1)}" class="{kind}">{spans}</text>'


if __name__ == "__main__":
    recorded = list(screens(record([sys.executable, "-m", "rapid", "demo"])))
    Path(__file__).with_name("demo.svg").write_text(picture("rapid demo", recorded), encoding="utf-8")
