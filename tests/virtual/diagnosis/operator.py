"""An operator in virtual time, who runs ``rapid status`` on a host of its own."""

import asyncio
import logging
from collections import Counter
from contextlib import contextmanager
from unittest.mock import patch

import rapid
from rapid._base.log import log
from rapid._member.transport.transport import Transport
from rapid._tools.agent.diagnosis import examine
from rapid._tools.agent.inquiry import inquire


class Operator:
    def __init__(self, network):
        self.network, self.host = network, network.address()

    async def examine(self, *addresses, **options):
        """Return the answers and the findings, as the command gets them."""
        return await self._run(examine, addresses, **options)

    async def inquire(self, *addresses):
        return await self._run(inquire, addresses)

    async def _run(self, ask, addresses, **options):
        async def run():
            transport = Transport(rapid.Settings.lan(), None, None, Counter())
            await transport.bind(rapid.Endpoint.parse(self.host)._replace(port=0))
            given = [rapid.Endpoint.parse(str(getattr(one, "endpoint", one))) for one in addresses]
            result = await ask(transport, given, 2.0, **options)
            await transport.close()
            return result

        return await asyncio.shield(self.network.spawn(self.host, run()))


@contextmanager
def printed_lines():
    """Collect the events that members would print without a logging configuration."""
    lines, emit = [], log._log

    def record(level, event, fields, *, last_resort=False):
        if last_resort or level >= logging.ERROR:
            lines.append((event, fields))
        emit(level, event, fields, last_resort=last_resort)

    with patch.object(log, "_log", record):
        yield lines
