"""A client of the admin endpoint of an agent or an application, for the commands that use one."""

import argparse
import json
import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Never
lazy import http.client
lazy from http.client import HTTPException, HTTPResponse, IncompleteRead
lazy from urllib.parse import quote

from rapid._member.parsing import trim
from rapid._tools.agent.address import ADMIN, admin_url
from rapid.cli.failure import fail
from rapid.errors import WITHOUT_SSL, EndpointError, RapidError, SettingsError
from rapid.overlay.member import Endpoint
lazy from rapid.integrations import admin_token

VARIABLE = "RAPID_ADMIN"
ANSWER_TIMEOUT = 10.0
"""The timeout in seconds for a query, which needs no agreement among the members."""
AGREEMENT_TIMEOUT = 60.0
"""Seconds to wait for commands on which members must agree, and for the next line of a stream."""
EXIT_STATUS = (
    "Exit status: 0 on success, 1 when the agent rejected the request or failed, 2 for bad arguments, 3 when"
    " no agent answers."
)
_TOKEN_VARIABLES = "RAPID_ADMIN_TOKEN", "RAPID_ADMIN_TOKEN_FILE"
"""Those that ``admin_token`` reads. Its package imports ``Cluster``, which would double a command's time."""
_ROUTE = (
    r"/(members|verdict|views?|work|locks|schedules(/reset|/delete)?|placement|alerts|why|events|counters|metrics"
    r"|targets|livez|readyz|update|leave|release-seat|force-new-cluster)$"
)

type Answer = dict[str, Any]


class Refused(RapidError):
    """The agent rejected the request or failed. The message is the agent's."""


class Unreachable(RapidError):
    """No agent answers at the address."""


class AgentClient:
    """A client of a running agent's admin endpoint. Raises :class:`Refused` and :class:`Unreachable`."""

    def __init__(self, at: Endpoint, prefix: str = "", is_secure: bool = False) -> None:
        self.at, self._prefix, self._is_secure = at, prefix, is_secure
        # an empty variable opens nothing here, so it counts as unset
        is_set = any(trim(os.environ.get(name, "")) for name in _TOKEN_VARIABLES)
        tokens = admin_token.choose_token(None) if is_set else None
        self._credentials = {"Authorization": f"Bearer {tokens.values[0]}"} if tokens else {}

    def check_prefix(self) -> None:
        """Check that an admin endpoint is mounted at the URL's path, or raise :class:`Unreachable`.

        If the path ends in a route, such as ``/members``, the route is removed from the prefix.
        """
        given = self._prefix
        if not given:
            return
        for prefix in dict.fromkeys((given, re.sub(_ROUTE, "", given))):
            self._prefix = prefix
            with self._response("GET", "/alerts", ANSWER_TIMEOUT) as response:
                body = response.read()
                if response.status in (401, 403) or (response.status not in (200, 404) and prefix == given):
                    return  # the request itself will show the error
                if response.status == 200 and body.startswith(b'{"alerts"'):
                    return
        raise Unreachable(
            f"{self.at} has no admin endpoint under {given}; give the path at which it is mounted"
        )

    def get(self, path: str, **query: str) -> Answer:
        """Send a query and return the answer."""
        asked = "&".join(f"{name}={quote(value, safe='')}" for name, value in query.items())
        with self._response("GET", f"{path}?{asked}" if asked else path, ANSWER_TIMEOUT) as response:
            return self._read(response)

    def post(self, path: str, content: Answer | None = None) -> Answer:
        """Send a command, with its arguments if it has any, and return the answer once it is carried out."""
        headers = {"Content-Type": "application/json"}
        body = None if content is None else json.dumps(content)
        with self._response("POST", path, AGREEMENT_TIMEOUT, headers, body) as response:
            return self._read(response)

    def events(self) -> Iterator[Answer]:
        """Yield the reports of the agent, beginning with its current view, until it ends."""
        headers: dict[str, str] = {}
        while True:
            with self._response("GET", "/events", AGREEMENT_TIMEOUT, headers) as response:
                if response.status != 200:
                    self._read(response)
                for line in response:
                    name, _, data = line.decode().rstrip("\n").partition(": ")
                    if name == "id":
                        headers = {"Last-Event-ID": data}
                    elif name == "data":
                        yield json.loads(data)
                    elif (name, data) == ("event", "resume"):  # an application's streams last a few seconds
                        break
                else:
                    return

    @contextmanager
    def _response(
        self,
        method: str,
        path: str,
        timeout: float,
        headers: dict[str, str] | None = None,
        body: str | None = None,
    ) -> Iterator[HTTPResponse]:
        # a Python without ssl has no class for HTTPS
        kind = getattr(http.client, "HTTPSConnection" if self._is_secure else "HTTPConnection", None)
        if kind is None:
            raise Unreachable(f"cannot connect to {self.at} with https: {WITHOUT_SSL}")
        connection = kind(self.at.host, self.at.port, timeout=timeout)
        try:
            connection.request(method, self._prefix + path, body, self._credentials | (headers or {}))
            with connection.getresponse() as response:
                yield response
        except TimeoutError:
            hint = (
                "; a mounted Admin is silent while its application starts or its event loop is blocked. Ask"
                " another replica, or run 'rapid status' on a member's own port"
                if self._prefix
                else ""
            )
            raise Unreachable(
                f"timed out after {timeout:g} s waiting for the agent at {self.at}{hint}"
            ) from None
        except (OSError, UnicodeError) as problem:
            reason = getattr(problem, "strerror", None) or problem
            raise Unreachable(
                f"no agent answers at {self.at}: {reason}; give the address of a running agent or of an"
                " application's Admin with --admin. 'rapid members HOST:PORT' and 'rapid status HOST:PORT'"
                " need neither: they ask any member on its own port"
            ) from None
        except IncompleteRead:
            raise Unreachable(f"the agent at {self.at} has ended") from None
        except HTTPException as problem:
            # a member greets with a frame of HTTP/2's settings
            is_member = str(problem)[3:4] == "\x04"
            detail = (
                f"it looks like a member's port; try 'rapid status {self.at}'" if is_member else repr(problem)
            )
            raise Unreachable(f"{self.at} is not the admin endpoint of an agent: {detail}") from None
        finally:
            connection.close()

    def _read(self, response: HTTPResponse) -> Answer:
        try:
            answer = json.loads(response.read())
        except ValueError:
            self._raise_foreign(response.status)
        # an application's own "not found" may be JSON too, but ours always has an error
        if not isinstance(answer, dict) or (response.status == 404 and "error" not in answer):
            self._raise_foreign(response.status)
        if response.status != 200:
            raise Refused(str(answer.get("error", answer)))
        return answer

    def _raise_foreign(self, status: int) -> Never:
        detail = (
            "; for an application's Admin, add the path at which it is mounted"
            if status == 404
            else " without a JSON object"
        )
        raise Unreachable(f"{self.at} is not the admin endpoint of an agent: it answered {status}{detail}")


def configure(parser: argparse.ArgumentParser) -> None:
    """Declare the common options of all commands that use an agent."""
    parser.epilog = EXIT_STATUS
    parser.add_argument(
        "--admin",
        metavar="[HOST:]PORT",
        help=f"the address or URL of an agent's admin endpoint, or of an application's rapid.admin.Admin"
        f" ({VARIABLE}, else {ADMIN}); its token is read from {' or '.join(_TOKEN_VARIABLES)}",
    )
    parser.add_argument("--json", action="store_true", help="print JSON instead of text")


def talk(
    command: str,
    args: argparse.Namespace,
    ask: Callable[[AgentClient], Answer],
    as_text: Callable[[Answer], str],
) -> int:
    """Call ``ask`` with a client of the agent that the arguments name, and print the answer as JSON or text.

    Return the exit status.
    """
    try:
        agent = AgentClient(*admin_url(args.admin or trim(os.environ.get(VARIABLE, "")) or ADMIN))
    except EndpointError as problem:
        return fail(command, f"{'--admin' if args.admin else VARIABLE}: {problem}", 2)
    except SettingsError as problem:
        return fail(command, problem, 2)
    try:
        agent.check_prefix()
        answer = ask(agent)
    except Refused as problem:
        return fail(command, problem, 1)
    except Unreachable as problem:
        return fail(command, problem, 3)
    print(json.dumps(answer) if args.json else as_text(answer))
    return 0
