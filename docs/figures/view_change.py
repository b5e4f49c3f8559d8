"""The drawing of how one view follows another.

python docs/figures/view_change.py          write view-change.svg beside this file
"""

from collections.abc import Iterable, Iterator
from math import cos, pi, sin
from pathlib import Path

from rapid.consensus.quorum import fast_quorum
from rapid.overlay.configuration import Configuration
from rapid.overlay.member import ClusterId, Endpoint, Member, NodeId

WIDTH, HEIGHT, RADIUS, MIDDLE = 860, 226, 60, 88
MEMBERS, CRASHED = 12, (2, 7)
BACK, GREY, TEXT, LIVE, DEAD, VOTED = "white", "#ccc", "#444", "#246", "#c40", "#2a7d3c"
LEFT = MEMBERS - len(CRASHED)
assert fast_quorum(MEMBERS) <= LEFT, "the others are a quorum"
STEPS = (
    (("view 7", f"{MEMBERS} members"), ("Two members crash", "at the same time.")),
    ((), ("Their observers report it,", "and all count the reports.")),
    ((f"{LEFT} of {MEMBERS}", "votes"), ("With enough reports, each", "votes to remove both.")),
    (("view 8", f"{LEFT} members"), ("With a quorum of votes,", "all install the next view.")),
)


def picture() -> str:
    """Four steps from left to right, each with the members in a circle."""
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" fill="{TEXT}"'
        ' font-family="system-ui,sans-serif" font-size="14" text-anchor="middle">',
        f'<rect x="1" y="1" width="{WIDTH - 2}" height="{HEIGHT - 2}" rx="9" fill="{BACK}" stroke="{GREY}"/>',
    ]
    for step, (inside, below) in enumerate(STEPS):
        centre = WIDTH * (2 * step + 1) / 8
        parts += _members(step, centre)
        parts += _text(centre, MIDDLE - 3, inside)
        parts += _text(centre, 184, below)
        if step:
            x = WIDTH * step / 4
            parts.append(
                f'<path d="M{x - 7:g} {MIDDLE - 8}l9 8l-9 8" fill="none" stroke="{TEXT}" stroke-width="2"/>'
            )
    return "\n".join([*parts, "</svg>\n"])


def _members(step: int, centre: float) -> Iterator[str]:
    angles = [2 * pi * at / MEMBERS for at in range(MEMBERS)]
    spots = [(centre + RADIUS * sin(angle), MIDDLE - RADIUS * cos(angle)) for angle in angles]
    if step == 1:
        for observer, subject in _reports():
            (x, y), (to_x, to_y) = spots[observer], spots[subject]
            yield f'<path d="M{x:.1f} {y:.1f}L{to_x:.1f} {to_y:.1f}" stroke="{DEAD}" stroke-opacity=".7"/>'
    for at, (x, y) in enumerate(spots):
        if at not in CRASHED:
            yield f'<circle cx="{x:.1f}" cy="{y:.1f}" r="7" fill="{VOTED if step == 2 else LIVE}"/>'
        elif step < 3:
            yield f'<circle cx="{x:.1f}" cy="{y:.1f}" r="6" fill="{BACK}" stroke="{DEAD}" stroke-width="2"/>'


def _reports() -> list[tuple[int, int]]:
    """Who reports whom, by the rings that the library makes of these addresses."""
    endpoints = [Endpoint("10.0.0.1", 7400 + number) for number in range(MEMBERS)]
    members = [Member(endpoint, NodeId(bytes(NodeId.SIZE))) for endpoint in endpoints]
    view = Configuration.of(ClusterId(bytes(ClusterId.SIZE)), 7, members, 10)
    pairs = {
        (view.endpoints.index(observer), subject)
        for subject in CRASHED
        for observer in view.observers(view.endpoints[subject])
    }
    return sorted((observer, subject) for observer, subject in pairs if observer not in CRASHED)


def _text(x: float, y: float, lines: Iterable[str]) -> list[str]:
    return [f'<text x="{x:g}" y="{y + 18 * row:g}">{line}</text>' for row, line in enumerate(lines)]


if __name__ == "__main__":
    Path(__file__).with_name("view-change.svg").write_text(picture(), encoding="utf-8")
