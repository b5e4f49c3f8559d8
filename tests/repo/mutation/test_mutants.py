"""Which functions count as changed, how a mutant is named, and that a trial tells killed from surviving."""

import os
from types import SimpleNamespace

import pytest

from scripts.mutation.mutants import Mutant, Variant, changed_functions, changed_lines
from scripts.mutation.run import ROOT
from scripts.mutation.trial import _mutate
from tests.support.processes import run_python

BEFORE = "def same(): return 1\nclass A:\n    def edited(self): return 1\n    def gone(self): pass\n"
AFTER = "# moved\ndef same():\n    return 1\ndef new(): pass\nclass A:\n    def edited(self): return 2\n"
TRIAL = """
import sys
from scripts.mutation.mutants import Mutant, Variant
from scripts.mutation.trial import find_killers
bodies = {"wrong": "return 0", "endless": "while True: pass", "same": "return n + n"}
variants = [
    Variant(Mutant("twice.py", "twice", "", name), f"def twice(n):\\n {body}", range(2, 3))
    for name, body in bodies.items()
]
killers = find_killers("twice.py", variants, ["-p", "tests.conftest", "test_twice.py"], {}, 1.0)
print("survivors:", *(variant.mutant.now for variant in variants if variant.key not in killers))
"""


def test_new_and_edited_functions_count_and_comments_and_layout_do_not():
    assert changed_functions(BEFORE, AFTER) == ["new", "A.edited"]


def test_a_mutant_is_named_by_the_lines_that_it_changes():
    before, after = (f"def f(a):\n    return a {sign} 1" for sign in ("<", "<="))
    assert changed_lines(before, after) == ("return a < 1", "return a <= 1")


@pytest.mark.slow
@pytest.mark.parametrize("fixture", ["", "monkeypatch"])
@pytest.mark.parametrize(("expected", "told"), [(4, "survivors: same\n"), (5, "fails without a mutant")])
def test_a_mutant_is_killed_only_by_a_test_that_passes_without_it(tmp_path, expected, told, fixture):
    (tmp_path / "twice.py").write_text("def twice(n):\n    return 2 * n\n")
    (tmp_path / "test_twice.py").write_text(
        f"from twice import twice\ndef test({fixture}): assert twice(2) == {expected}\n"
        "def test_beyond_the_budget():\n while True: twice(2)"
    )
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    done = run_python("-c", TRIAL, cwd=tmp_path, env=environment, check=False)
    assert told in done.stdout + done.stderr
    assert (done.returncode == 0) == (expected == 4)


@pytest.mark.parametrize(("body", "result"), [("super().__len__() + 2", 2), ("3", 3)])
def test_a_mutant_may_keep_or_lose_its_call_of_super(body, result):
    class Longer(list):
        def __len__(self):
            return super().__len__() + 1

    mutant = Mutant("longer.py", "Longer.__len__", "", body)
    variant = Variant(mutant, f"def __len__(self):\n    return {body}", range(2, 3))
    _mutate(SimpleNamespace(__file__="longer.py", Longer=Longer), variant)
    assert len(Longer()) == result
