"""No two modules of the runtime need each other."""

from graphlib import TopologicalSorter

from tests.test_architecture import PACKAGE, Sources


def test_the_modules_of_the_runtime_import_each_other_in_no_circle() -> None:
    sources = Sources(PACKAGE)
    imports = {
        module: {own for name, _ in sources.imports(module) if (own := sources.ours(name)) != module and own}
        for module in sources.trees
        if module.startswith(("rapid.runtime.", "rapid.work.", "rapid.views."))
    }
    TopologicalSorter(imports).prepare()  # raises CycleError, which names them
