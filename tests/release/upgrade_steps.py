"""The changelog's upgrade steps since the last release, in a form that can be applied to a program."""

import re

from scripts.releases import LAST
from scripts.uv import ROOT

EDITS: list[tuple[str, str, str]] = []
"""For each step that changes the last manual's code: words of the step, the old text and the new text."""


def read_actions(changelog=None):
    """Return the text of the "Required actions" above the last release."""
    newer = (changelog or (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")).partition(f"\n## [{LAST}]")[0]
    return "".join(re.findall(r"^### Required actions\n(.*?)(?=^##+ |\Z)", newer, re.MULTILINE | re.DOTALL))


def upgrade(code, actions, edits=EDITS):
    """Edit a program or a command: each edit replaces its old text, wherever that occurs."""
    for step, old, new in edits:
        assert step in actions, f"no required action says {step!r}"
        code = code.replace(old, new)
    return code


def find_names(page):
    """Return each definition, argument, flag, metric and event of a reference page, with its heading."""
    found = set()
    for heading, text in re.findall(r"^##+ (.+)\n((?:(?!##+ ).*\n)*)", page, re.MULTILINE):
        signatures = "".join(re.findall(r"^```py\n(.*?)^```", text, re.MULTILINE | re.DOTALL))
        names = re.findall(r"(\w+)(?=: |=|\()", re.sub(r"((?:def|class) \w+)\[.*?\]", r"\1", signatures))
        names += re.findall(r"^`.*?([\w-]+)`$", heading)
        cells = re.findall(r"^\| `(.+?)` \|", text, re.MULTILINE)
        # what needs no explanation of its own is only listed
        for listed in re.findall(r"^(?:As for .*?\): (?=`)|(?=`rejected:))(.+)$", text, re.MULTILINE):
            cells += re.findall(r"`(.+?)`", listed)
        for cell in cells:
            names += re.findall(r"--[\w-]+", cell) or [cell]
        # a heading in prose only groups the names of its page
        found |= {(heading if heading.startswith("`") else "", name) for name in names}
    return found


def find_unannounced(old, new, actions):
    """Return the names that a reference page has lost, and that no step names as code."""
    code = [span for _, span in re.findall(r"(`+)(.+?)\1", actions, re.DOTALL)]
    return sorted(
        (heading, name)
        for heading, name in find_names(old) - find_names(new)
        if not any(re.search(rf"(?<![\w-]){re.escape(name)}(?![\w-])", span) for span in code)
    )
