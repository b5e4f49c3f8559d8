"""A log record belongs to the code that logged it, although its handlers run on another thread."""

import asyncio
import logging
from contextvars import Context, ContextVar

import pytest
import structlog

import rapid
from rapid._base.log import LOGGER, Log
from rapid._member.process import foreign_logs
from rapid.testing import Network

USER = ContextVar("user", default=None)


def handle_with(monkeypatch, emit, logger=LOGGER):
    handler = logging.Handler()
    handler.emit = emit
    monkeypatch.setattr(logger, "handlers", [handler])


@pytest.fixture(autouse=True)
def plain_structlog():
    structlog.reset_defaults()
    yield
    structlog.reset_defaults()


@pytest.mark.parametrize("way", ["logging", "structlog", "relayed"])
def test_each_record_has_the_variables_of_its_caller_and_of_no_other(monkeypatch, way):
    log, seen = Log(), []

    def take(*_):
        seen.append(USER.get())
        USER.set("the handler")
        return ""

    def log_as(user):
        if user:
            USER.set(user)
        with foreign_logs.relayed():
            (logging.getLogger("asyncio") if way == "relayed" else log).error("it failed")
        USER.set("the next one")

    monkeypatch.setattr(foreign_logs, "log", log)
    handle_with(monkeypatch, take, logging.getLogger("asyncio" if way == "relayed" else "rapid"))
    if way == "structlog":
        structlog.configure(processors=[take])
    for user in ("ann", None, "bob"):
        Context().run(log_as, user)
    assert log.flush(30)
    assert seen == ["ann", None, "bob"]


async def test_the_task_of_a_handler_outlives_the_work_that_has_logged(monkeypatch):
    loop, shipments = asyncio.get_running_loop(), []
    has_begun, may_end = asyncio.Event(), asyncio.Event()

    async def ship():
        has_begun.set()
        await may_end.wait()
        return USER.get()

    def emit(record):
        if record.event == "it failed":
            shipments.append(asyncio.run_coroutine_threadsafe(ship(), loop))

    async def work(token):
        USER.set("ann")
        log.error("it failed")
        await asyncio.Future()

    log = Log()
    handle_with(monkeypatch, emit)
    async with (
        Network() as network,
        rapid.Cluster(network.address(), bootstrap_expect=1, settings=rapid.Settings.local()) as cluster,
        rapid.singleton(cluster, work, name=""),
    ):
        await has_begun.wait()
    may_end.set()
    assert log.flush(30)
    assert not shipments[0].cancelled()
    assert await asyncio.wrap_future(shipments[0]) == "ann"
