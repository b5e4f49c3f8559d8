"""Log records go where the application sends them, and logging never blocks or ends the caller."""

import asyncio
import io
import logging
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
import structlog
from structlog.testing import capture_logs

from rapid._base.log import DROPPED, LOGGER, BoundLog, Log
from rapid._base.log_thread import LIMIT
from rapid.overlay.member import NodeId


@pytest.fixture
def unconfigured() -> Iterator[None]:
    """Structlog as it is where the application has not configured it."""
    structlog.reset_defaults()
    yield
    structlog.reset_defaults()


@pytest.fixture
def handled() -> Iterator[list[logging.LogRecord]]:
    """What a handler of the application's is given."""
    records: list[logging.LogRecord] = []

    class Handler(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            records.append(record)

    handler = Handler()
    LOGGER.addHandler(handler)
    yield records
    LOGGER.removeHandler(handler)


@pytest.mark.usefixtures("unconfigured")
def test_a_bound_log_puts_its_fields_first_and_names_the_caller(handled: list[logging.LogRecord]) -> None:
    bound = BoundLog(a=1)
    bound.bind(b=2).warning("extended", c=3)
    bound.report(logging.WARNING, "unchanged")
    assert [record.getMessage() for record in handled] == ["extended a=1 b=2 c=3", "unchanged a=1"]
    assert {record.pathname for record in handled} == {__file__}


@pytest.mark.usefixtures("unconfigured")
def test_events_are_logged_by_the_standard_logger(handled: list[logging.LogRecord]) -> None:
    log = Log()
    log.warning("it is late", seconds=2, reason="no answer\nyet")
    try:
        1 // 0  # noqa: B018 - what it raises is what is wanted
    except ZeroDivisionError:
        log.exception("it failed")
    assert log.flush()
    late, failed = handled
    assert (late.name, late.levelname) == ("rapid", "WARNING")
    assert late.getMessage() == "it is late seconds=2 reason='no answer\\nyet'"
    fields: Any = late
    assert (fields.event, fields.fields) == ("it is late", {"seconds": 2, "reason": "no answer\nyet"})
    assert failed.exc_info
    assert failed.exc_info[0] is ZeroDivisionError
    assert "ZeroDivisionError" in logging.Formatter().format(failed)


@pytest.mark.usefixtures("unconfigured")
def test_ambiguous_values_are_quoted_in_a_log_line(
    handled: list[logging.LogRecord],
) -> None:
    log = Log()
    log.warning("an event", some=["a:1", "b:2"], none=[], empty="", text="a b\x1b[0m", missing=None)
    log.flush()
    [record] = handled
    assert record.getMessage() == "an event some=[a:1,b:2] none=[] empty='' text='a b\\x1b[0m' missing=None"
    assert "\n" not in logging.Formatter("%(levelname)s:%(name)s:%(message)s").format(record)


@pytest.mark.usefixtures("unconfigured")
def test_a_record_has_the_place_thread_and_time_of_its_event(
    handled: list[logging.LogRecord],
) -> None:
    before = time.time()
    log = Log()
    log.warning("an event")
    after = time.time()
    log.flush()
    [record] = handled
    assert (record.pathname, record.funcName) == (
        __file__,
        "test_a_record_has_the_place_thread_and_time_of_its_event",
    )
    assert record.threadName == threading.current_thread().name
    assert before <= record.created <= after


@pytest.mark.usefixtures("unconfigured")
def test_an_applications_record_factory_may_have_attributes_of_the_same_names(
    handled: list[logging.LogRecord],
) -> None:
    plain = logging.getLogRecordFactory()

    def factory(*args: Any, **kwargs: Any) -> logging.LogRecord:
        record = plain(*args, **kwargs)
        record.event = record.fields = record.trace = "the application's"
        return record

    logging.setLogRecordFactory(factory)
    try:
        log = Log()
        log.warning("an event", n=1)
        assert log.flush()
    finally:
        logging.setLogRecordFactory(plain)
    made: list[Any] = list(handled)
    assert [(record.event, record.fields, record.trace) for record in made] == [
        ("an event", {"n": 1}, "the application's")
    ]


@pytest.mark.usefixtures("unconfigured")
def test_renamed_log_levels_lose_no_event() -> None:
    log = Log()
    logging.addLevelName(logging.WARNING, "W")
    try:
        with capture_logs() as logs:
            log.warning("an event")
            log.flush()
    finally:
        logging.addLevelName(logging.WARNING, "WARNING")
    assert [line["event"] for line in logs] == ["an event"]


# what nobody would be given costs nothing


@contextmanager
def without_handlers() -> Iterator[None]:
    """As in a program that has configured nothing: pytest has handlers of its own."""
    root = logging.getLogger()
    before, root.handlers = root.handlers, []
    try:
        yield
    finally:
        root.handlers = before


@pytest.mark.usefixtures("unconfigured")
def test_without_an_interested_handler_no_thread_is_started() -> None:
    log = Log()
    deaf = logging.StreamHandler()
    deaf.setLevel(logging.CRITICAL)
    with without_handlers():
        log.warning("an event")
        assert not log.is_configured
        LOGGER.addHandler(deaf)
        try:
            log.error("an event")
        finally:
            LOGGER.removeHandler(deaf)
    assert log.flushed() is None


@pytest.mark.usefixtures("unconfigured")
def test_a_logger_that_does_not_propagate_has_only_its_own_handlers() -> None:
    log = Log()
    assert log.is_configured, "pytest's handlers are the root's"
    LOGGER.propagate = False
    try:
        assert not log.is_configured
    finally:
        LOGGER.propagate = True


@pytest.mark.usefixtures("unconfigured")
def test_monitoring_that_patches_the_logger_receives_events(monkeypatch: pytest.MonkeyPatch) -> None:
    """As sentry-sdk does it, which adds no handler."""
    seen: list[str] = []
    original = logging.Logger.callHandlers

    def watched(self: logging.Logger, record: logging.LogRecord) -> None:
        seen.append(record.getMessage())
        original(self, record)

    monkeypatch.setattr(logging.Logger, "callHandlers", watched)
    log = Log()
    with without_handlers():
        log.error("an event")
        log.flush()
    assert seen == ["an event"]


@pytest.mark.usefixtures("unconfigured")
def test_structlogs_own_level_is_asked_before_a_thread_is_started() -> None:
    out = io.StringIO()
    structlog.configure(
        wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING),
        logger_factory=structlog.PrintLoggerFactory(out),
    )
    log = Log()
    log.info("an event")
    assert log.flushed() is None
    log.warning("trouble")
    log.flush()
    assert "trouble" in out.getvalue()
    assert "an event" not in out.getvalue()


@pytest.mark.usefixtures("unconfigured")
@pytest.mark.parametrize(
    "wrapper", [structlog.stdlib.BoundLogger, structlog.stdlib.AsyncBoundLogger, structlog.BoundLogger]
)
def test_a_structlog_configuration_on_top_of_standard_logging_is_used(
    wrapper: type, handled: list[logging.LogRecord]
) -> None:
    structlog.configure(
        processors=[
            structlog.stdlib.add_logger_name,
            structlog.processors.format_exc_info,
            structlog.processors.JSONRenderer(sort_keys=True),
        ],
        wrapper_class=wrapper,
        logger_factory=structlog.stdlib.LoggerFactory(),
    )
    log = Log()
    log.warning("an event", seconds=2)
    assert log.flush()
    assert [record.getMessage() for record in handled] == [
        '{"event": "an event", "logger": "rapid", "seconds": 2}'
    ]


@pytest.mark.usefixtures("unconfigured")
def test_an_event_below_the_loggers_level_starts_no_thread(handled: list[logging.LogRecord]) -> None:
    log = Log()
    log.debug("a message was rejected", reason="an odd one")
    assert log.flushed() is None
    log.warning("a thread now")
    log.flush()
    assert [record.levelname for record in handled] == ["WARNING"]


def test_events_are_logged_while_another_thread_imports_structlog(handled, monkeypatch) -> None:
    log = Log()
    with monkeypatch.context() as patched:
        patched.setitem(sys.modules, "structlog", type(sys)("structlog"))
        assert log.is_enabled_for(logging.WARNING)
        log.warning("an event")
    assert log.flush()
    assert [record.getMessage() for record in handled] == ["an event"]


@pytest.mark.usefixtures("unconfigured")
@pytest.mark.parametrize(
    ("level", "events"), [(logging.NOTSET, "di"), (logging.DEBUG, "di"), (logging.WARNING, "i")]
)
def test_under_structlog_debug_events_obey_the_level_of_the_standard_logger(level, events) -> None:
    log = Log()
    logging.getLogger("rapid").setLevel(level)
    with capture_logs() as logs:
        log.debug("d")
        log.info("i")
        log.flush()
    assert [(entry["logger"], entry["event"]) for entry in logs] == [("rapid", event) for event in events]


@pytest.mark.parametrize("decoders", [[], [structlog.processors.UnicodeDecoder()]])
@pytest.mark.parametrize("renderer", ["JSONRenderer", "KeyValueRenderer", "LogfmtRenderer"])
def test_structlog_shows_a_node_id_as_text(decoders, renderer) -> None:
    node_id, processors = (
        NodeId(bytes(range(120, 136))),
        [*decoders, getattr(structlog.processors, renderer)()],
    )
    line = structlog.wrap_logger(structlog.ReturnLogger(), processors).info("seen", node_id=node_id)
    assert str(node_id) in line
    assert node_id.decode("latin-1").encode("latin-1") == node_id


def test_events_are_logged_by_structlog_where_that_is_configured() -> None:
    log = Log()
    with capture_logs() as logs:
        log.warning("it is late", seconds=2)
        assert log.flush()
    assert logs == [{"event": "it is late", "seconds": 2, "logger": "rapid", "log_level": "warning"}]


@pytest.mark.usefixtures("unconfigured")
def test_a_blocked_handler_delays_nobody_and_dropped_events_are_counted(
    handled: list[logging.LogRecord],
) -> None:
    gate, entered = threading.Event(), threading.Event()

    class Blocking(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            entered.set()
            gate.wait()

    handler, log = Blocking(), Log(limit=10)
    LOGGER.addHandler(handler)
    try:
        log.warning("first")
        assert entered.wait(15)
        for number in range(30):
            log.warning("more", number=number)
        assert not log.flush(timeout=0)
        gate.set()
        assert log.flush(15)
        # that of the dropped ones is logged after those that waited
        assert log.flush(15)
    finally:
        gate.set()
        LOGGER.removeHandler(handler)
    told = [record for record in handled if getattr(record, "event", "") == DROPPED]
    assert sum(record.fields["records"] for record in told) + len(handled) - len(told) == 31  # type: ignore[attr-defined]  # given as extra


class Odd(BaseException):
    """Of the application's own."""


@pytest.mark.usefixtures("unconfigured")
@pytest.mark.parametrize("error", [ValueError, SystemExit, KeyboardInterrupt, asyncio.CancelledError, Odd])
def test_logging_goes_on_after_a_handler_has_raised(
    error: type[BaseException], handled: list[logging.LogRecord]
) -> None:
    class Raising(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            if record.getMessage() == "raise":
                raise error

    handler, log = Raising(), Log()
    LOGGER.addHandler(handler)
    try:
        log.warning("raise")
        log.warning("raise")
        log.warning("go on")
        assert log.flush()
        assert log.flush()
    finally:
        LOGGER.removeHandler(handler)
    assert [getattr(record, "event", "") for record in handled] == ["raise", "raise", "go on", DROPPED]
    assert handled[-1].getMessage().endswith("records=2")


@pytest.mark.usefixtures("unconfigured")
def test_the_logging_thread_ends_when_idle_and_starts_again(
    handled: list[logging.LogRecord], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("rapid._base.log_thread.IDLE", 0.01)
    log = Log()
    for number in (1, 2):
        log.warning("an event", number=number)
        deadline = time.monotonic() + 45
        while log._thread.is_running:
            assert time.monotonic() < deadline
            time.sleep(0.001)
        assert len(handled) == number
        assert log.flush(), "there is nothing to wait for"


@pytest.mark.usefixtures("unconfigured")
def test_logging_goes_on_after_a_filter_has_raised(handled: list[logging.LogRecord]) -> None:
    def refuse(record: logging.LogRecord) -> bool:
        raise SystemExit

    log = Log()
    LOGGER.addFilter(refuse)
    try:
        log.warning("one")
        assert log.flush()
    finally:
        LOGGER.removeFilter(refuse)
    log.warning("two")
    assert log.flush()
    assert log.flush()
    assert [getattr(record, "event", "") for record in handled] == ["two", DROPPED]


@pytest.mark.usefixtures("unconfigured")
def test_events_are_dropped_and_counted_when_no_thread_can_be_started(
    handled: list[logging.LogRecord], monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    log = Log()
    with monkeypatch.context() as patched:
        patched.setattr(threading.Thread, "start", fail)
        log.warning("one")
    log.warning("two")
    assert log.flush()
    assert log.flush()
    assert [getattr(record, "event", "") for record in handled] == ["two", DROPPED]


def run(program: str, *, stdout: int = subprocess.PIPE) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program]
    return subprocess.run(command, stdout=stdout, stderr=subprocess.PIPE, text=True, timeout=30, check=False)


def test_an_error_is_printed_by_default_and_structlog_is_not_loaded() -> None:
    done = run(
        "import sys\n"
        "from rapid._base.log import log\n"
        "log.error('an event', exc_info=ValueError('bad'))\n"
        "log.flush()\n"
        "sys.exit('structlog' in sys.modules)\n"
    )
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "an event\nValueError: bad\n")


def test_without_handlers_a_warning_starts_no_thread_and_is_not_printed() -> None:
    """Also where dictConfig has taken the NullHandler away."""
    done = run(
        "import logging.config, threading\n"
        "from rapid._base.log import log\n"
        "log.warning('an event')\n"
        "logging.config.dictConfig({'version': 1, 'loggers': {'rapid': {'level': 'DEBUG'}}})\n"
        "assert not logging.getLogger('rapid').handlers\n"
        "log.warning('an event')\n"
        "assert threading.active_count() == 1\n"
    )
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")


def test_structlog_that_is_loaded_and_not_configured_is_not_used() -> None:
    done = run(
        "import structlog\nfrom rapid._base.log import log\nlog.info('unseen')\nlog.error('an event')\n"
    )
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "an event\n")


def test_events_are_written_before_the_process_ends() -> None:
    done = run(
        "import logging\nlogging.basicConfig()\nfrom rapid._base.log import log\nlog.error('an event', n=1)\n"
    )
    assert (done.returncode, done.stderr) == (0, "ERROR:rapid:an event n=1\n")


def test_a_forked_child_logs_too() -> None:
    done = run(
        "import logging, os\n"
        "logging.basicConfig()\n"
        "from rapid._base.log import log\n"
        "log.error('of the parent')\n"
        "log.flush()\n"
        "if not (child := os.fork()):\n"
        "    log.error('of the child')\n"
        "    log.flush()\n"
        "    os._exit(0)\n"
        "os.waitpid(child, 0)\n"
    )
    assert done.stderr == "ERROR:rapid:of the parent\nERROR:rapid:of the child\n"


@pytest.mark.slow
def test_a_member_whose_log_output_nobody_reads_stays_in_the_cluster() -> None:
    """Its log is full of debug lines; it goes on to answer, and its calls return."""
    read, write = os.pipe()
    program = (
        "import logging, os, sys\n"
        "from rapid import Settings, blocking\n"
        "from rapid._base.log import LOGGER, log\n"
        "LOGGER.setLevel(logging.DEBUG)\n"
        "LOGGER.addHandler(logging.StreamHandler(sys.stdout))\n"
        "S = Settings.local()\n"
        "with blocking.Cluster('127.0.0.1:0', settings=S) as a:\n"
        "    driver = a._cluster._run._driver\n"
        f"    for _ in range({9 * LIMIT}):\n"
        "        driver.call(lambda: log.debug('a message was rejected', sender='x' * 200))\n"
        "    with blocking.Cluster('127.0.0.1:0', seeds=[a.endpoint], settings=S) as b:\n"
        "        os.write(2, str(a.wait_for(2, timeout=20).size).encode())\n"
        "os._exit(0)\n"
    )
    try:
        done = run(program, stdout=write)
    finally:
        os.close(read)
        os.close(write)
    assert (done.returncode, done.stderr) == (0, "2")


@pytest.mark.slow
def test_a_quiet_member_does_not_load_structlog() -> None:
    done = run(
        "import asyncio, sys, rapid\n"
        "async def main():\n"
        "    async with rapid.Cluster('127.0.0.1:0') as cluster:\n"
        "        assert cluster.view.size == 1\n"
        "asyncio.run(main())\n"
        "sys.exit('structlog' in sys.modules)\n"
    )
    assert done.returncode == 0


@pytest.mark.slow
def test_an_agent_drops_nothing_while_its_first_warning_loads_the_renderer() -> None:
    done = run(
        "from rapid._tools.agent.log_lines import printed_log\n"
        "from rapid._base.log import log\n"
        "with printed_log():\n"
        "    log.warning('first')\n"
        "    printed = log.flushed()\n"
        "    while printed and not printed.done():\n"
        "        log.info('below the level')\n"
        "    log.warning('last')\n"
        "    log.flush(15)\n"
        "    log.flush(15)\n"
    )
    assert [line.split()[-1] for line in done.stderr.splitlines()] == ["first", "last"]
