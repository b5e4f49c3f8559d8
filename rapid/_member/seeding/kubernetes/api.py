"""Lists pods from the API server, with the credentials of this pod."""

import logging
import os
import re
import weakref
from contextlib import suppress
from contextvars import ContextVar
from datetime import datetime
from http import HTTPStatus
from itertools import islice
from math import inf
from pathlib import Path
from typing import Any, NamedTuple, override

import httpx2
from lightkube import ApiError, Client, ConfigError, KubeConfig
from lightkube.operators import not_in
from lightkube.resources.core_v1 import Pod

from rapid._base.concurrency.green import uses_gevent
from rapid._base.concurrency.originals import Lock, sleep
from rapid._member.process.clock import clock
from rapid._member.seeding.kubernetes.connection import Connection
from rapid._member.seeding.kubernetes.pods import find_pod, list_crashed, list_replicas, read_revision
from rapid._member.seeding.kubernetes.releases import list_siblings, require_all_releases, split_selector
from rapid._member.seeding.witness import Platform
from rapid._member.transport.daemon_thread import on_daemon_thread
from rapid.overlay.member import Endpoint
from rapid.protocol.clearance.siblings import Sibling
from rapid.protocol.clearance.witness import Details

PAGE = 500
TIMEOUT = 4.0
"""The seconds for a response, unless a witness with a long wait allows more. A connection gets half."""
UNFINISHED: dict[str, Any] = {"status.phase": not_in(["Succeeded", "Failed"])}
SESSION = 300.0
"""Seconds after which the credentials are read anew. lightkube keeps a token until it is rejected."""
SHORT_PAUSE, LONGEST_PAUSE = 2, 60
"""The longest ``Retry-After`` that a look-up sleeps through, and the longest that is obeyed, in seconds."""
ROLE = """\
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{name: rapid-list-pods, namespace: "{namespace}"}}
rules: [{{apiGroups: [""], resources: [pods], verbs: [list]}}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{name: "rapid-list-pods-{account}", namespace: "{namespace}"}}
roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: Role, name: rapid-list-pods}}
subjects: [{{kind: ServiceAccount, name: "{account}", namespace: "{home}"}}]
"""
COMMANDS = (
    "kubectl create role rapid-list-pods --namespace={namespace} --verb=list --resource=pods; "
    "kubectl create rolebinding rapid-list-pods-{account} --namespace={namespace} --role=rapid-list-pods "
    "--serviceaccount={home}:{account}"
)
"""The kubectl commands that create the objects of ``ROLE``. They have no line breaks or quotation marks,
which a log would escape."""

# httpx logs each request at INFO, which would add a line to the application's log every second
_is_looking_up = ContextVar("is_looking_up", default=False)
logging.getLogger("httpx2").addFilter(lambda line: line.levelno > logging.INFO or not _is_looking_up.get())


class _Session:
    """A connection to the API server, with the credentials that were read when it was created."""

    def __init__(self, account: Path, namespace: str | None) -> None:
        try:
            config = KubeConfig.from_service_account(account)  # never a kubeconfig: it may name any cluster
            self.transport = Connection(account / "ca.crt")
        except (ConfigError, KeyError, OSError) as error:
            raise FileNotFoundError(
                f"no service account of Kubernetes in {account} ({error!r}); run this process in a pod, "
                "with automountServiceAccountToken: true"
            ) from error
        self.client = Client(config, trust_env=False, transport=self.transport)
        self.namespace: str = namespace or self.client.namespace.strip()
        self.close = weakref.finalize(self, self.transport.close)


class _Pods(NamedTuple):
    items: list[Pod]
    namespace: str
    date: datetime
    """The API server's time."""


class PodLister(Platform):
    """A seed provider that lists pods, on any thread. Each call is one consistent read, or raises OSError."""

    def __init__(
        self, selector: str, port: int | str, namespace: str | None, account: Path, *, searches: bool
    ) -> None:
        self._selector, self._port, self.searches = selector, port, searches
        self._reader, self._searcher = (_Reader(namespace, account) for _ in range(2))
        if searches:  # otherwise the releases may be meant as separate services
            require_all_releases(selector)

    @override
    async def __call__(self) -> list[Endpoint]:
        return await on_daemon_thread(lambda: self._list_replicas(self._reader.read(self._selector, TIMEOUT)))

    @override
    async def describe(self, me: Endpoint, seconds: float) -> tuple[list[Endpoint], Details]:
        return await on_daemon_thread(lambda: self._describe(me, max(seconds, TIMEOUT)))

    @override
    async def find_siblings(self, me: Endpoint, seconds: float) -> list[Sibling]:
        return await on_daemon_thread(lambda: self._find_siblings(me, max(seconds, TIMEOUT)))

    def _describe(self, me: Endpoint, timeout: float) -> tuple[list[Endpoint], Details]:
        pods = self._reader.read(self._selector, timeout)
        found, own = self._list_replicas(pods), find_pod(pods.items, me, self._port, pods.date)
        return found, Details(read_revision(own), list_crashed(pods.items, self._port, pods.date))

    def _list_replicas(self, pods: _Pods) -> list[Endpoint]:
        if found := list_replicas(pods.items, self._port, pods.date):
            return found
        problem = f"runs with an address and the port {self._port!r}" if pods.items else "exists"
        raise OSError(f"no pod with the labels {self._selector!r} in namespace {pods.namespace} {problem}")

    def _find_siblings(self, me: Endpoint, timeout: float) -> list[Sibling]:
        others = self._read_others(timeout)
        # afterwards, or a replica that is created in between would be a sibling
        pods = self._searcher.read(self._selector, timeout)
        if (own := find_pod(pods.items, me, self._port, pods.date)) is None:
            return []
        listed = set(list_replicas(pods.items, self._port, pods.date))
        return [one for one in list_siblings(others, own, self._port, pods.date) if one.address not in listed]

    def _read_others(self, timeout: float) -> list[Pod]:
        """Return the pods among which to search for replicas that the label selector misses.

        These are all pods of the namespace or, if they are too many or cannot be listed, the pods that match
        any one term of the selector.
        """
        with suppress(OSError):
            if len(found := self._searcher.read(None, timeout, PAGE).items) < PAGE:
                return found
        terms = split_selector(self._selector)
        return (
            [pod for term in terms for pod in self._searcher.read(term, timeout).items] if terms[1:] else []
        )


class _Reader:
    """Lists pods from the API server, one request at a time, on any thread."""

    def __init__(self, namespace: str | None, account: Path) -> None:
        self._namespace, self._account = namespace, account
        self._session: _Session | None = None
        self._renew_at = self._paused_until = -inf
        self._process, self._lock = os.getpid(), Lock()

    def read(self, selector: str | None, timeout: float, limit: int | None = None) -> _Pods:
        """Return the unfinished pods that match a selector, or the first ``limit`` of them."""
        if self._process != os.getpid():  # the connection and the lock belong to the parent
            self._process, self._lock, self._session = os.getpid(), Lock(), None
        _is_looking_up.set(True)
        if not (lock := self._lock).acquire(timeout=timeout / 2):
            raise TimeoutError("the API server of Kubernetes has not answered the last request yet")
        try:
            try:
                return self._list(selector, timeout, limit)
            except OSError:
                if not 0 < (pause := self._paused_until - clock()) <= SHORT_PAUSE:
                    raise
            sleep(pause)
            return self._list(selector, timeout, limit)
        finally:
            try:
                if uses_gevent() and self._session is not None:  # its sockets work only on this thread
                    session, self._session = self._session, None
                    session.close()
            finally:
                lock.release()

    def _list(self, selector: str | None, timeout: float, limit: int | None) -> _Pods:
        if clock() < self._paused_until:
            raise OSError("the API server of Kubernetes has asked for a pause (Retry-After)")
        session = self._open_session()
        session.transport.timeout = timeout
        try:
            # a key without a value reaches the server as it is written
            labels = None if selector is None else dict.fromkeys([selector])
            pods = session.client.list(
                Pod, namespace=session.namespace, labels=labels, fields=UNFINISHED, chunk_size=PAGE
            )
            return _Pods(list(islice(pods, limit)), session.namespace, session.transport.date)
        except ApiError as error:
            if (seconds := error.response.headers.get("Retry-After", "")).isdecimal():
                self._paused_until = clock() + min(int(seconds), LONGEST_PAUSE)
            raise _explain(error, session.namespace) from error
        except httpx2.TransportError as error:
            self._renew_at = -inf  # the server may have a new certificate authority
            raise ConnectionError(
                f"cannot reach the API server of Kubernetes at {error.request.url.netloc.decode()}: {error!r}"
            ) from error

    def _open_session(self) -> _Session:
        if self._session is None or clock() >= self._renew_at:
            if self._session is not None:
                self._session.close()
            self._session = _Session(self._account, self._namespace)
            self._renew_at = clock() + SESSION
        return self._session


def _explain(error: ApiError, namespace: str) -> OSError:
    status, message = error.response.status_code, str(error).strip()
    if status != HTTPStatus.FORBIDDEN:
        return OSError(f"the API server of Kubernetes answers {status}: {message}")
    user = re.search(r"system:serviceaccount:([\w.-]+):([\w.-]+)", message)
    home, account = user.groups() if user else (namespace, "default")
    commands, role = (one.format(namespace=namespace, home=home, account=account) for one in (COMMANDS, ROLE))
    return PermissionError(f"{message}; run `{commands}`, or apply this manifest:\n{role}")
