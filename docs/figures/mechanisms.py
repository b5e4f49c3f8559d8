"""The drawings of the layers, a hand-off, a sponsor tree, a member's states and a lease.

python docs/figures/mechanisms.py          write them beside this file
"""

from collections.abc import Callable, Iterable, Iterator
from html import escape
from pathlib import Path

WIDTH = 860
BACK, GREY, TEXT, FAINT = "#14181e", "#4a5462", "#d7dce2", "#9aa4b2"
BLUE, RED, GREEN, YELLOW = "#79c0ff", "#ff7b72", "#7ee787", "#e3b341"

type Point = tuple[float, float]


def layers() -> str:
    """Draw the packages, each above those that it uses."""
    rows = (
        (20, 410, 20, GREEN, "your code", "on your event loop or threads"),
        (20, 410, 86, BLUE, "shards, singletons, schedules, locks, messages", "work, locking, messaging"),
        (20, 410, 152, BLUE, "Cluster, and the library's thread", "runtime, with gRPC in transport"),
        (450, 390, 20, GREEN, "tests and studies", "seeds, faults, invariants"),
        (450, 390, 152, BLUE, "the simulator, in virtual time", "simulation"),
        (20, 820, 264, YELLOW, "Node: epochs, joining, leases, recovery", "protocol"),
        (20, 262, 330, YELLOW, "probes and the cut detector", "detection"),
        (299, 262, 330, YELLOW, "fast and classic rounds", "consensus"),
        (578, 262, 330, YELLOW, "rings and configurations", "overlay"),
    )
    parts: list[str] = []
    for x, width, y, colour, title, note in rows:
        parts.append(_box(x, y, width, 52, colour))
        parts.append(_text((x + width / 2, y + 22), title))
        parts.append(_text((x + width / 2, y + 41), note, FAINT))
    parts += _arrow((645, 72), (645, 150), GREY)
    for middle in (225, 645):
        parts += _arrow((middle - 10, 206), (middle - 10, 262), TEXT)
        parts += _arrow((middle + 10, 262), (middle + 10, 206), TEXT)
        parts.append(_text((middle - 22, 239), "messages, the time", FAINT, "end"))
        parts.append(_text((middle + 22, 239), "messages, events", FAINT, "start"))
    parts.append(_text((WIDTH / 2, 408), "The core, in yellow, has no I/O, clock or randomness.", YELLOW))
    return _svg(parts, 426)


def hand_off() -> str:
    """Draw how a shard changes its owner by plan, and after a crash. Time is not to scale."""
    parts = [*_lanes(30, "A planned move"), *_lanes(250, "A crash")]
    parts += _moment(270, 30, "a view moves the shard")
    parts += _bar(130, 270, 62, GREEN, "run, handle")
    parts += _bar(270, 440, 62, YELLOW, "last calls, drain")
    parts += _bar(440, 510, 62, BLUE, "save")
    parts += _arrow((510, 84), (568, 116), BLUE)
    parts.append(_text((548, 92), "state", BLUE, "start"))
    parts += _bar(570, 700, 106, BLUE, "restore(state)")
    parts += _bar(700, 840, 106, GREEN, "run, handle")
    parts += _bar(270, 700, 150, GREY, "wait, then go to the new owner")

    parts += _moment(270, 250, "crash", RED)
    parts += _moment(400, 250, "a view removes the member")
    parts += _bar(130, 270, 282, GREEN, "run, handle")
    parts += _bar(270, 540, 282, RED, "its lease may still be valid", dashed=True)
    parts += _bar(400, 570, 326, GREY, "waits for that lease")
    parts += _bar(570, 700, 326, BLUE, "restore(None)")
    parts += _bar(700, 840, 326, GREEN, "run, handle")
    parts += _bar(270, 700, 370, GREY, "wait, then go to the new owner")
    return _svg(parts, 424)


def sponsors() -> str:
    """Draw one tree of joiners, with three joiners for each sponsor to keep it legible."""
    seed, voter, root = (400.0, 50.0), (700.0, 50.0), (400.0, 130.0)
    middles = [(root[0] + 190 * at, 210.0) for at in (-1, 0, 1)]
    edges = [(seed, root), *((root, middle) for middle in middles)]
    edges += [(middle, (middle[0] + 60 * at, 290.0)) for middle in middles for at in (-1, 0, 1)]
    parts: list[str] = []
    for start, end in edges:
        parts += _arrow(start, end, TEXT, gap=13)
        parts.append(_dot(end, GREEN))
    parts += _arrow(seed, voter, YELLOW, gap=13)
    parts += [_dot(seed, BLUE), _dot(voter, BLUE)]
    parts.append(_text((seed[0], 30), "seed", BLUE))
    parts.append(_text((voter[0], 30), "first voter", BLUE))
    parts.append(_text((550, 40), "verified joiners", YELLOW))
    parts.append(_text((voter[0], 82), "reports all in one batch", FAINT))
    for y, label in ((135, "the latest joiner"), (215, "sponsors"), (295, "earlier joiners")):
        parts.append(_text((20, y), label, GREEN, "start"))
    parts.append(_text((WIDTH / 2, 336), "Each white arrow is one connection.", FAINT))
    parts.append(_text((WIDTH / 2, 356), "A probe goes down, the result up, and later the view down.", FAINT))
    return _svg(parts, 376)


def states() -> str:
    """Draw the states of a node, and the usual transitions between them."""
    parts: list[str] = []
    for name, x, y, colour in (
        ("New", 30, 30, GREY),
        ("Joining", 30, 150, YELLOW),
        ("Membership", 360, 150, GREEN),
        ("Rejoining", 690, 150, YELLOW),
        ("Departing", 360, 250, BLUE),
        ("Closed", 360, 350, GREY),
    ):
        parts += [_box(x, y, 140, 44, colour), _text((x + 70, y + 27), name)]
    for start, end, at, label in (
        ((100, 74), (100, 148), (128, 118), "starts"),
        ((170, 52), (400, 148), (372, 90), "resumes from a state file"),
        ((170, 172), (358, 172), (264, 162), "is admitted, or founds"),
        ((500, 163), (688, 163), (595, 153), "is evicted"),
        ((690, 181), (502, 181), (595, 201), "is admitted again"),
        ((430, 194), (430, 248), (354, 227), "its leave is decided"),
        ((430, 294), (430, 348), (484, 322), "a peer knows"),
        ((100, 194), (358, 372), (180, 296), "gives up"),
        ((760, 194), (502, 372), (680, 296), "gives up"),
    ):
        parts += [*_arrow(start, end, TEXT), _text(at, label, FAINT)]
    return _svg(parts, 420)


def lease() -> str:
    """Draw the leases of an owner that is cut off, and the wait of its successor. T is 200 units wide."""
    parts = [*_moment(270, 30, "cut off", RED), *_moment(520, 30, "the voters decide v + 1")]
    for y, name in ((62, "voters"), (106, "old owner"), (150, "new owner"), (206, "leases on v")):
        parts.append(_text((20, y + 20), name, FAINT, "start"))
    parts += _bar(130, 520, 62, BLUE, "grant leases on version v")
    parts += _bar(520, 840, 62, BLUE, "grant leases on v + 1")
    parts += _bar(130, 390, 106, GREEN, "works while it has a lease")
    parts += _bar(390, 840, 106, GREY, "has cancelled its work")
    parts += _bar(520, 740, 150, GREY, "waits T (1 + d) at most")
    parts += _bar(740, 840, 150, GREEN, "works")
    for row, label in enumerate(("lasts T (1 - d)", "renewed after T / 4", "the last renewal")):
        parts += _bar(130 + 50 * row, 310 + 50 * row, 206 + 36 * row, YELLOW, label)
    parts += _bar(520, 720, 206, RED, "the latest possible lease", dashed=True)
    return _svg(parts, 328)


FIGURES: dict[str, Callable[[], str]] = {
    "layers.svg": layers,
    "hand-off.svg": hand_off,
    "sponsors.svg": sponsors,
    "states.svg": states,
    "lease.svg": lease,
}


def _lanes(top: float, title: str) -> Iterator[str]:
    yield _text((20, top), title, anchor="start")
    for row, name in enumerate(("old owner", "new owner", "new calls")):
        yield _text((20, top + 52 + 44 * row), name, FAINT, "start")


def _moment(x: float, top: float, label: str, colour: str = TEXT) -> Iterator[str]:
    yield f'<path d="M{x:g} {top + 8:g}v152" stroke="{colour}" stroke-dasharray="2 4"/>'
    yield _text((x - 4, top), label, colour, "start")


def _bar(start: float, end: float, y: float, colour: str, label: str, dashed: bool = False) -> Iterator[str]:
    yield _box(start + 1, y, end - start - 2, 30, colour, dashed)
    yield _text(((start + end) / 2, y + 20), label)


def _box(x: float, y: float, width: float, height: float, colour: str, dashed: bool = False) -> str:
    dashes = ' stroke-dasharray="5 4"' if dashed else ""
    return (
        f'<rect x="{x:g}" y="{y:g}" width="{width:g}" height="{height:g}" rx="5" fill="{BACK}"'
        f' stroke="{colour}" stroke-width="1.5"{dashes}/>'
    )


def _dot(at: Point, colour: str) -> str:
    return f'<circle cx="{at[0]:g}" cy="{at[1]:g}" r="9" fill="{colour}"/>'


def _arrow(start: Point, end: Point, colour: str, gap: float = 0) -> Iterator[str]:
    """Draw an arrow that keeps ``gap`` away from both points."""
    tail, head = complex(*start), complex(*end)
    unit = (head - tail) / abs(head - tail)
    tail, head = tail + gap * unit, head - gap * unit
    barbs = (head - unit * (8 + 4j), head, head - unit * (8 - 4j))
    for points in ((tail, head), barbs):
        path = "L".join(f"{point.real:.1f} {point.imag:.1f}" for point in points)
        yield f'<path d="M{path}" fill="none" stroke="{colour}" stroke-width="1.5"/>'


def _text(at: Point, text: str, colour: str = TEXT, anchor: str = "middle") -> str:
    return f'<text x="{at[0]:g}" y="{at[1]:g}" fill="{colour}" text-anchor="{anchor}">{escape(text)}</text>'


def _svg(parts: Iterable[str], height: int) -> str:
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}"'
        ' font-family="system-ui,sans-serif" font-size="14">'
    )
    back = (
        f'<rect x="1" y="1" width="{WIDTH - 2}" height="{height - 2}" rx="9" fill="{BACK}" stroke="{GREY}"/>'
    )
    return "\n".join((head, back, *parts, "</svg>", ""))


if __name__ == "__main__":
    for name, make in FIGURES.items():
        Path(__file__).with_name(name).write_text(make(), encoding="utf-8")
