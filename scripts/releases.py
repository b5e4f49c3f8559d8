"""The releases, read from the table of the manual."""

import re

from scripts.uv import ROOT

COMMITS = dict(
    re.findall(r"^\| (\d+\.\d+\.\d+) \| `([0-9a-f]{7,})` \|", (ROOT / "docs/upgrading.md").read_text(), re.M)
)
"""The commit of each version, oldest first."""
LAST = list(COMMITS)[-1]
