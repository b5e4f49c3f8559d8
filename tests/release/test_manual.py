"""The first promise: what follows the last release's manual works, once the upgrade steps are applied.

If a change breaks a program or a command here, put its step into the changelog's "Required actions", and
its edit into ``upgrade_steps.EDITS``. If it removes a name from the reference, name that in a step as code.
"""

import re
import runpy
import shutil
from dataclasses import replace
from types import SimpleNamespace

import pytest

import rapid
from docs.generate import pages
from docs.generate.log_events import FIELDS
from scripts.releases import COMMITS, LAST
from scripts.uv import ROOT
from tests.repo.docs import blocks
from tests.repo.docs.test_code_blocks import run_page
from tests.repo.docs.test_commands import check
from tests.support.processes import run_command

from .upgrade_steps import find_unannounced, read_actions, upgrade

ACTIONS = read_actions()
_FOUND = run_command(
    *("git", "grep", "-l", "^```python", COMMITS[LAST], "README.md", "docs/*.md"), cwd=ROOT, check=False
)
WITH_CODE = [line.partition(":")[2] for line in _FOUND.stdout.splitlines()]


def test_the_check_finds_the_pages_with_code():
    assert {"README.md", "docs/tutorial.md", "docs/operations/discovery.md"} <= set(WITH_CODE), _FOUND.stderr


@pytest.mark.parametrize("page", WITH_CODE)
async def test_the_programs_of_a_page_run(page, last_release, tmp_path):
    # today's surroundings could hide a step, for example by setting a variable
    contexts = runpy.run_path(
        str(last_release / "tests/repo/docs/contexts.py"), run_name="tests.repo.docs.old"
    )
    programs = [
        replace(block, page=ROOT / LAST / page, code=upgrade(block.code, ACTIONS))
        for block in blocks.python(last_release / page)
    ]
    await run_page(page, programs, SimpleNamespace(**contexts), tmp_path)


@pytest.mark.skipif(shutil.which("make") is None, reason="the pages are about make, which is not here")
def test_the_commands_exist_with_their_options(last_release):
    manual = [last_release / "README.md", *last_release.glob("docs/**/*.md")]
    commands = {command for page in manual for _, command in blocks.commands(page)}
    assert len(commands) > 15
    refused = {}
    for command in commands:
        try:
            check(upgrade(command, ACTIONS).replace(f"-{LAST}-", f"-{rapid.__version__}-"))
        except Exception as error:
            refused[command] = error
    assert not refused, "\n".join(f"{command}: {error}" for command, error in refused.items())


def spell_out(page):
    """Return a page of the API with the entries that a class lists as those of another class."""
    for section in re.split(r"(?m)^(?=## )", page):
        listed = re.search(r"(?m)^As for \[`([\w.]+)\.(\w+)`\]\(.*?\): (.*)$", section)
        if not listed:
            continue
        module, model, names = listed.groups()
        heading = section.partition("\n")[0]
        owner = heading.strip("`").rpartition(".")[2]
        original = pages.render(f"api/{module}.md").partition(f"\n## `{module}.{model}`\n")[2]
        introduction, *entries = original.partition("\n## ")[0].split("\n### ")
        if "the arguments" in names:
            page += f"{heading}\n{introduction}\n"
        for entry in entries:
            name, _, text = entry.removeprefix(f"`{model}.").partition("`")
            if f"`{name}`" in names:
                page += f"### `{owner}.{name}`{text}\n"
    return page


def test_a_step_names_all_that_the_reference_has_lost(last_release):
    reference, lost = last_release / "docs/reference", []
    for page in (reference / "cli.md", reference / "telemetry.md", *reference.glob("api/*.md")):
        name = page.relative_to(reference).as_posix()
        today = spell_out(pages.render(name)) if name in pages.PAGES else ""
        old = page.read_text(encoding="utf-8")
        if name == "telemetry.md":  # that manual promises no diagnostics, and lists their fields too
            old = re.sub(r"(?s)## Diagnostics\n.*(?=## Fields\n)", "", old)
            today += "".join(f"| `{field}` |\n" for field in FIELDS)
        lost += find_unannounced(old, today, ACTIONS)
    assert not lost, "\n".join(f"{heading}: {name}" for heading, name in lost)


CHANGELOG = f"""
## [Unreleased]

### Required actions

| `f` | Drop `--old`, and pass `b`. |

### Changed

- `size` is gone.

## [{LAST}]

### Required actions

- Drop `size`.
"""


def test_only_the_required_actions_since_the_last_release_are_steps():
    actions = read_actions(CHANGELOG)
    assert upgrade("f(a) + h(a)", actions, [("pass `b`", "f(a)", "f(a, b)")]) == "f(a, b) + h(a)"
    with pytest.raises(AssertionError, match="size"):
        upgrade("f(size=1)", actions, [("Drop `size`", "size=1", "")])
    old = "## `m.f`\n```py\ndef f(size: int)\n```\n## `m.k`\n## `run`\n| `--old, --older N` | x |\n"
    new = "## `m.f`\n```py\ndef f()\n```\n## `run`\n"
    assert find_unannounced(old, new, actions) == [("`m.f`", "size"), ("`m.k`", "k"), ("`run`", "--older")]
    listed = new + "As for [`go`](#go): `--new`, `--older N`.\n"
    assert find_unannounced(old, listed, actions) == [("`m.f`", "size"), ("`m.k`", "k")]
