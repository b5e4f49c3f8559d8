"""The long checks resume, stay valid until their code changes, and report what their runners print."""

import sys

import pytest

from scripts.release import tag
from scripts.release.checks import CHECKS, FIGURES, ROOT, Check
from scripts.release.long_checks import (
    HEADING,
    format_section,
    read_results,
    record_results,
    replace_section,
    run,
    summarize,
)
from scripts.release.validity import RECORD, list_open
from tests.repo.docs.test_commands import check
from tests.support.processes import run_command

TINY = {
    "tests": Check(
        "a", "sh -c 'echo >> ../runs; echo == 1200 passed, 3 skipped in 1s; echo 4 passed in 2s'", 1
    ),
    "worlds": Check("b", "sh -c 'echo 0 of 17 worlds failed; test -e ../mended'", 1),
}


def commit(root, file, text=""):
    (root / file).parent.mkdir(parents=True, exist_ok=True)
    (root / file).write_text(text)
    run_command("git", "add", file, cwd=root)
    identity = ("-c", "user.name=a", "-c", "user.email=a@example.org", "-c", "commit.gpgsign=false")
    run_command("git", *identity, "commit", "--message=a", cwd=root)


@pytest.fixture
def root(tmp_path):
    run_command("git", "init", tmp_path / "tree")
    commit(tmp_path / "tree", "rapid/__init__.py", '__version__ = "1.2.0.dev0"\n')
    return tmp_path / "tree"


def test_only_a_check_that_has_passed_with_this_library_is_skipped(root, tmp_path):
    out, page = tmp_path / "out", tmp_path / "page.md"
    assert run(TINY, root, out) == ["worlds"]
    assert "It fails" in format_section(TINY, read_results(root, out), root)
    (tmp_path / "mended").touch()
    assert (run(TINY, root, out), (tmp_path / "runs").read_text()) == ([], "\n")
    page.write_text(f"# A\n\n{HEADING}\n\nstale\n\n## Next\n")
    replace_section(page, format_section(TINY, read_results(root, out), root))
    assert "| 1,204 tests pass. 3 are skipped. |" in page.read_text()
    assert page.read_text().endswith("| 17 worlds pass. |\n\n## Next\n")
    assert ("**pending**" in page.read_text(), "stale" in page.read_text()) == (False, False)
    commit(root, "tests/a.py")
    assert (run(TINY, root, out), (tmp_path / "runs").read_text()) == ([], "\n")
    commit(root, "rapid/b.py")
    run({"tests": TINY["tests"]}, root, out)
    assert (tmp_path / "runs").read_text() == "\n\n"
    assert f"`{TINY['worlds'].command}` | **pending**" in format_section(TINY, read_results(root, out), root)


def importing(module, **options):
    """Return a check that imports a module in a grandchild, without any environment variable."""
    return Check(module, f"sh -c 'env -i {sys.executable} -S -c \"import {module}\"; exit'", 1, **options)


FEATURES = {
    "locks": importing("tests.locks", reads=()),
    "messages": importing("rapid.messages.block", reads=("deploy",)),
    "copied": Check("a", "true", 1, reads=()),
    "whole": importing("rapid.core"),
}
TREE = {
    ".gitignore": "__pycache__",
    "rapid/core.py": "",
    "rapid/unused.py": "",
    "rapid/locks/__init__.py": "",
    "rapid/locks/block.py": "import importlib; importlib.import_module('rapid.' + 'core')",
    "rapid/locks/pages/index.html": "",
    "rapid/messages/__init__.py": "",
    "rapid/messages/block.py": "import rapid.core",
    "tests/__init__.py": "",
    "tests/locks.py": 'import rapid.locks.block; PROGRAM = "worker.py"',
    "tests/programs/worker.py": "",
    "tests/programs/other.py": "",
    "deploy/a.yaml": "image: agent:1.2.0.dev0",
}


@pytest.fixture
def featured(root):
    for name, text in TREE.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    run_command("git", "add", ".", cwd=root)
    commit(root, "README.md")
    return root


def test_a_change_voids_only_the_results_that_depend_on_it(featured, tmp_path):
    assert run(FEATURES, featured, tmp_path / "out") == []
    results, voided = read_results(featured, tmp_path / "out"), {}
    expected = {
        "rapid/core.py": "locks messages copied whole",
        "rapid/locks/block.py": "locks copied whole",
        "rapid/locks/pages/index.html": "locks copied whole",
        "rapid/messages/block.py": "messages copied whole",
        "rapid/unused.py": "copied whole",
        "tests/locks.py": "locks",
        "tests/programs/worker.py": "locks",
        "tests/programs/other.py": "",
        "deploy/a.yaml": "messages",
        "README.md": "",
    }
    for name in expected:
        before = (featured / name).read_text()
        (featured / name).write_text("# changed")
        voided[name] = " ".join(list_open(FEATURES, results, featured))
        (featured / name).write_text(before)
    assert voided == expected
    (featured / "rapid/locks/block.py").rename(featured / "rapid/moved.py")
    assert list_open(FEATURES, results, featured) == ["locks", "copied", "whole"]


def test_no_release_is_written_or_tagged_while_a_result_is_missing(featured, tmp_path, monkeypatch):
    monkeypatch.setattr(tag, "CHECKS", FEATURES)
    commit(featured, "CHANGELOG.md", "## [Unreleased]\n")
    commit(featured, "CITATION.cff", "version: 1.1.0\n")
    commit(featured, RECORD, "{}")
    run({"locks": FEATURES["locks"]}, featured, tmp_path / "out")
    record_results(featured, tmp_path / "out")
    with pytest.raises(SystemExit, match='"messages copied whole"'):
        tag.main("v1.2.0", featured, writes=True)
    assert tag.version(featured) == "1.2.0.dev0"
    commit(featured, RECORD, (featured / RECORD).read_text())
    run(FEATURES, featured, tmp_path / "out")
    record_results(featured, tmp_path / "out")
    assert tag.main("v1.2.0", featured, writes=True) == 0
    (featured / "deploy/a.yaml").write_text("image: agent:1.2.0")
    assert tag.main("v1.2.0", featured) == 0
    (featured / "tests/locks.py").write_text("")
    with pytest.raises(SystemExit, match='"locks"'):
        tag.main("v1.2.0", featured)


def test_the_release_script_needs_nothing_installed():
    assert (
        "--write" in run_command(sys.executable, "-S", "-m", "scripts.release.tag", "--help", cwd=ROOT).stdout
    )


@pytest.mark.parametrize(
    ("text", "runs"),
    [('__version__ = "1.2.0"\n', 1), ('__version__ = "1.3.0"\n', 2), ('__version__ = "1.2.0"\na = 1\n', 2)],
)
def test_a_release_keeps_the_results_of_its_development_version(root, tmp_path, text, runs):
    run(TINY, root, tmp_path / "out")
    commit(root, "rapid/__init__.py", text)
    run(TINY, root, tmp_path / "out")
    assert (tmp_path / "runs").read_text() == "\n" * runs


def test_a_second_attempt_repeats_only_the_failed_tests_and_counts_all(root, tmp_path):
    (tmp_path / "pytest.ini").touch()
    (tmp_path / "test_a.py").write_text(
        "import os\n"
        "def test_a(): os.mkdir('../only-once')\n"
        "def test_b(): assert os.path.exists('../mended')\n"
    )
    checks = {
        "a": Check(
            "a",
            f"env PYTHONPATH={ROOT} sh -c '{sys.executable} -m pytest ../test_a.py $PYTEST_FLAGS'",
            1,
            resumes=True,
        )
    }
    assert run(checks, root, tmp_path / "out") == ["a"]
    (tmp_path / "mended").touch()
    assert run(checks, root, tmp_path / "out") == []
    assert read_results(root, tmp_path / "out")["a"]["text"] == "2 tests pass."


def test_another_checkout_continues_from_the_recorded_results(root, tmp_path):
    commit(root, "scripts/release/a.py")
    assert run(TINY, root, tmp_path / "out") == ["worlds"]
    record_results(root, tmp_path / "out")
    commit(root, RECORD, (root / RECORD).read_text())
    run_command("git", "clone", root, clone := tmp_path / "clone")
    (tmp_path / "mended").touch()
    assert (run(TINY, clone, tmp_path / "other"), (tmp_path / "runs").read_text()) == ([], "\n")
    section = format_section(TINY, read_results(clone, tmp_path / "other"), clone)
    assert "1,204 tests pass" in section
    assert "17 worlds pass" in section


def test_the_page_names_the_checks_that_have_not_run(root, tmp_path):
    run({"tests": TINY["tests"]}, root, tmp_path / "out")
    section = format_section(TINY, read_results(root, tmp_path / "out"), root)
    assert f"`{TINY['worlds'].command}` | **pending**" in section
    assert "1,204 tests pass" in section


def test_the_mutants_of_all_modules_add_up():
    log = "rapid/a.py: 9 of 10 killed, 2 equivalent\nrapid/b/c.py: 990 of 995 killed, 0 equivalent\n"
    assert summarize(log + "rapid/b: 990 of 995 killed, 99.5 %") == "Of 1,005 mutants, the tests catch 999."


def test_a_changed_tree_is_refused(root, tmp_path):
    with pytest.raises(SystemExit, match="new-file"):
        run({"a": Check("a", "touch new-file", 1)}, root, tmp_path / "out")


@pytest.mark.parametrize("name", CHECKS | FIGURES)
def test_each_command_exists(name):
    check((CHECKS | FIGURES)[name].command)
    assert [path for path in (CHECKS | FIGURES)[name].reads if not (ROOT / path).exists()] == []
