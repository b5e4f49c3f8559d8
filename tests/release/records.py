"""Finds the files that the releases have recorded."""

import json
from pathlib import Path

RECORDED = Path(__file__).parent / "recorded"


def find_records(name, folder=RECORDED):
    """Return each release's file of this name, oldest first. As text, 0.10.0 would come before 0.2.0."""
    files = {file.parent.name: file for file in folder.glob(f"*/{name}")}
    return dict(sorted(files.items(), key=lambda item: [int(number) for number in item[0].split(".")]))


def read_surfaces():
    """Return what each release added to the surface. ``test_deprecated.py`` holds that of 0.0.1."""
    files = find_records("surface.json")
    return {release: json.loads(file.read_text()) for release, file in files.items() if release != "0.0.1"}


def find_additions(surface, earlier):
    """Return the lines and signatures of a surface that none of the earlier ones has."""
    added = {
        kind: sorted(set(lines).difference(*(one.get(kind, ()) for one in earlier)))
        for kind, lines in surface.items()
        if kind != "signatures"
    }
    known = {item for one in earlier for item in one["signatures"].items()}
    signatures = dict(item for item in surface["signatures"].items() if item not in known)
    return {kind: lines for kind, lines in added.items() if lines} | {"signatures": signatures}
