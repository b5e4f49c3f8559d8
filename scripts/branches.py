"""The branches of the protocol core that its tests take, by folder; fails when they are few."""

import json
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

LEAST = 97.0
"""Per cent of all branches of the core."""


def summary(report: dict[str, Any]) -> tuple[list[str], float]:
    """Lines for people, and the percentage of the whole core, from a report of ``coverage json``."""
    folders: defaultdict[str, list[dict[str, Any]]] = defaultdict(list)
    missing = []
    for name, file in sorted(report["files"].items()):
        folders["/".join(Path(name).parts[:2])].append(file["summary"])
        if branches := file["missing_branches"]:
            missing.append(f"{name}: {', '.join(map(_shown, branches))}")
    lines = [f"{'folder':20}{'branches':>10}{'missing':>10}{'covered':>10}"]
    folders["all"] = [file for files in list(folders.values()) for file in files]
    for folder, files in folders.items():
        branches = sum(file["num_branches"] for file in files)
        covered = sum(file["covered_branches"] for file in files)
        per_cent = 100.0 * covered / branches if branches else 100.0
        lines.append(f"{folder:20}{branches:10}{branches - covered:10}{per_cent:8.1f} %")
    return [*lines, "", "missing branches, from line to line:", *missing], per_cent


def _shown(branch: list[int]) -> str:
    origin, target = branch
    return f"{origin}->{'exit' if target < 0 else target}"


if __name__ == "__main__":
    text, found = summary(json.loads(Path(sys.argv[1]).read_text(encoding="utf-8")))
    print(*text, sep="\n")
    if found < LEAST:
        sys.exit(f"{found:.1f} % of the branches are covered; at least {LEAST:g} % must be")
