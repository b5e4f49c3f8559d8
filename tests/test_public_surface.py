"""What `import rapid` gives, and what it costs."""

import inspect
from importlib import import_module

import pytest

import rapid
from docs.generate.source import public
from tests.support.processes import run_python


def test_dir_lists_the_public_names_and_no_others() -> None:
    assert [name for name in dir(rapid) if not name.startswith("__")] == sorted(rapid.__all__)


def test_every_public_name_exists_and_has_a_docstring() -> None:
    for name in rapid.__all__:
        assert getattr(rapid, name).__doc__, name


def test_every_public_error_derives_from_rapid_error() -> None:
    for name in rapid.__all__:
        found = getattr(rapid, name)
        if isinstance(found, type) and issubclass(found, Exception):
            assert issubclass(found, rapid.RapidError), name


def test_importing_the_package_loads_no_grpc_and_no_protobuf() -> None:
    code = "import rapid, sys; print([m for m in sys.modules if m.split('.')[0] in ('grpc', 'google')])"
    done = run_python("-c", code)
    assert done.stdout.strip() == "[]"


@pytest.mark.parametrize("module", public())
def test_every_public_callable_has_a_signature(module) -> None:
    """An annotation with a name that only type checkers import would raise NameError."""
    for name in public()[module]:
        found = getattr(import_module(module), name)
        if inspect.isfunction(found) or (inspect.isclass(found) and inspect.isfunction(found.__init__)):
            inspect.signature(found)
        if inspect.isclass(found):
            for attribute, member in inspect.getmembers(found):
                function = member.fget if isinstance(member, property) else member
                is_public = not attribute.startswith("_") or attribute.endswith("__")
                if is_public and (inspect.isfunction(function) or inspect.ismethod(function)):
                    inspect.signature(function)


def test_a_signature_needs_no_extra() -> None:
    code = "import inspect, sys, rapid; sys.modules['dns'] = None; inspect.signature(rapid.discovery.srv)"
    assert run_python("-c", code).returncode == 0


def test_the_unions_of_classes_work_with_isinstance() -> None:
    assert isinstance(rapid.QuorumLost(7), rapid.Change)
    assert isinstance(rapid.Cluster("127.0.0.1:0"), import_module("rapid.integrations").AnyCluster)
