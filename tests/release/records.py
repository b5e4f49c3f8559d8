"""Finds the files that the releases have recorded."""

from pathlib import Path

RECORDED = Path(__file__).parent / "recorded"


def find_records(name, folder=RECORDED):
    """Return each release's file of this name, oldest first. As text, 0.10.0 would come before 0.2.0."""
    files = {file.parent.name: file for file in folder.glob(f"*/{name}")}
    return dict(sorted(files.items(), key=lambda item: [int(number) for number in item[0].split(".")]))
