"""An invalid inventory is refused with the line, the host and the cause, before anything connects."""

from __future__ import annotations

from pathlib import Path

import pytest

from rapid.bench.hosts.inventory_syntax import check_syntax
from rapid.errors import RapidError

INVALID = {
    "": "is empty",
    "all:\n  hosts:\n    one: 192.0.2.1\n": "line 3: host one: found '192.0.2.1'",
    "all:\n  hosts:\n    - one\n": "line 3: hosts of group all: found a list",
    "all:\n  hosts:\n    one:\n    one:\n": "line 4: hosts of group all: one appears twice",
    "all:\n  host:\n    one:\n": "line 2: group all has 'host'",
    "all:\n  children:\n    web:\n      one:\n": "line 4: group web has 'one'",
    "all:\n  hosts:\n\tone:\n": "line 3: .*: one:",
    "all:\n  hosts:\n    one: {ansible_host: x\n": "line 4: expected",
    "all:\n  hosts:\n    one:\n    ansible_host: 192.0.2.1\n": "line 4: host ansible_host: found",
    "one ansible_host=192.0.2.1\n": "must end in .ini",
    "all: &all\n  children:\n    inner: *all\n": "invalid inventory",
    "all:\0": "invalid inventory",
}


@pytest.mark.parametrize(("text", "cause"), INVALID.items())
def test_an_invalid_inventory_is_refused(text: str, cause: str, tmp_path: Path) -> None:
    (tmp_path / "hosts.yml").write_text(text)
    with pytest.raises(RapidError, match=cause):
        check_syntax(tmp_path / "hosts.yml")


def test_a_missing_file_and_another_encoding_are_named(tmp_path: Path) -> None:
    with pytest.raises(RapidError, match="cannot read the inventory .*: No such file"):
        check_syntax(tmp_path / "hosts.yml")
    (tmp_path / "hosts.yml").write_text("all:\n", encoding="utf-16")
    with pytest.raises(RapidError, match="not in UTF-8"):
        check_syntax(tmp_path / "hosts.yml")
