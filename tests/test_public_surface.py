"""What `import rapid` gives, and what it costs."""

import rapid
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
