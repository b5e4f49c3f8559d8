"""Fail if a wheel's description would have a broken link or picture on a package index."""

import re
import sys
import zipfile
from email import message_from_string


def find_broken(html):
    """Return the targets that are neither on the web nor anchors of this page."""
    anchors = {f"#{name}" for name in re.findall(r'\bid="([^"]*)"', html)}
    targets = re.findall(r'\b(?:href|src|srcset)="([^"]*)"', html)
    return [one for one in targets if one not in anchors and not one.startswith(("https://", "http://"))]


def main(wheel):
    from readme_renderer.markdown import render  # the index's own, from the group `package`

    with zipfile.ZipFile(wheel) as archive:
        (name,) = (name for name in archive.namelist() if name.endswith(".dist-info/METADATA"))
        html = render(message_from_string(archive.read(name).decode()).get_payload())
    if not html:
        raise SystemExit(f"the description of {wheel} is empty, or cannot be rendered")
    if broken := find_broken(html):
        raise SystemExit(f"an index cannot show these targets in the description of {wheel}: {broken}")


if __name__ == "__main__":
    main(sys.argv[1])
