"""How `make mutants` judges its results."""

import ast

from scripts.mutation.mutants import Mutant, Variant
from scripts.mutation.run import ROOT, TABLE, Result, Scope, judge, load, run

SURVIVOR = Mutant("rapid/protocol/a.py", "Class.method", "a < 1", "a <= 1")
A, B, OTHER = (Scope(f"rapid/{name}.py", ()) for name in ("protocol/a", "protocol/join/b", "detection/c"))
LEAST = {"rapid/protocol": 90, "rapid/detection": 50}


def test_each_folder_needs_its_own_score_over_all_its_modules():
    def find_failed(killed):
        results = [Result(A, 0, [SURVIVOR]), Result(B, killed, []), Result(OTHER, 100, [])]
        return judge(results, [A, B, OTHER], LEAST)

    assert (find_failed(9), find_failed(8)) == ([], ["rapid/protocol"])


def test_a_folder_is_judged_only_if_all_its_modules_were_tried(capsys):
    assert judge([Result(A, 0, [SURVIVOR]), Result(OTHER, 0, [SURVIVOR])], [A, B, OTHER], LEAST) == [
        "rapid/detection"
    ]
    assert "rapid/protocol: not judged" in capsys.readouterr().out


def test_a_module_is_tried_again_unless_all_its_mutants_were_tried_on_this_checkout(monkeypatch, tmp_path):
    variants, tried = [Variant(SURVIVOR, source, range(1)) for source in "ab"], []
    scope = Scope("rapid/protocol/__init__.py", ())
    monkeypatch.setattr("scripts.mutation.run.BUILD", tmp_path)
    monkeypatch.setattr("scripts.mutation.run.make_variants", lambda *_: variants)
    monkeypatch.setattr(
        "scripts.mutation.run.find_killers",
        lambda _, some, *rest: tried.append(len(some)) or {variants[0].key: "test"},
    )
    for inputs, again in ("old", False), ("old", False), ("new", True), ("new", False), ("newer", False):
        assert run(scope, load(scope), inputs=inputs, again=again).killed == 1
    assert tried == [2, 1, 2, 2]


def test_every_listed_module_has_a_score_and_test_files():
    for module, entry in TABLE["modules"].items():
        assert Scope(module, ()).folder in TABLE["scores"]
        for path in (module, *entry["tests"]):
            assert (ROOT / path).is_file(), path


def test_every_module_of_the_core_with_a_function_is_mutated():
    folders = TABLE["scores"].keys() - {"rapid/overlay"}
    for path in (path for folder in folders for path in (ROOT / folder).rglob("*.py")):
        nodes = ast.walk(ast.parse(path.read_text()))
        # mutmut skips properties, and the methods of a Protocol have no code
        functions = (node for node in nodes if isinstance(node, ast.FunctionDef) and not node.decorator_list)
        if any(ast.unparse(function.body) != "..." for function in functions):
            assert path.relative_to(ROOT).as_posix() in TABLE["modules"]
