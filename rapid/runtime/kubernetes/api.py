"""Lists pods from the API server, with the credentials of this pod."""

from __future__ import annotations

import logging
import os
import re
import ssl
import threading
import weakref
from contextvars import ContextVar
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from math import inf
from pathlib import Path
from time import sleep

import httpx2
from lightkube import ApiError, Client, ConfigError, KubeConfig
from lightkube.resources.core_v1 import Pod

from rapid.overlay.member import Endpoint
from rapid.runtime.kubernetes.pods import list_replicas
from rapid.runtime.services.clock import clock
from rapid.transport.daemon_thread import on_daemon_thread

PAGE = 500
TIMEOUT = httpx2.Timeout(4.0, connect=2.0)
"""Short enough to replace a dead connection before a member's listing lapses."""
SESSION = 300.0
"""Seconds after which the credentials are read anew. lightkube keeps a token until it is rejected."""
SHORT_PAUSE, LONGEST_PAUSE = 2, 60
"""The seconds of ``Retry-After`` that a look-up waits out itself, and the most that are obeyed."""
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
"""Creates the same objects as ``ROLE``. It has no line breaks or quotation marks, which a log escapes."""

# httpx logs each request at INFO, which would add a line to the application's log every second
_is_looking_up = ContextVar("is_looking_up", default=False)
logging.getLogger("httpx2").addFilter(lambda line: line.levelno > logging.INFO or not _is_looking_up.get())


class _DatedTransport(httpx2.HTTPTransport):
    """Keeps the server's time, so that all members see a grace period end at once."""

    date: datetime

    def handle_request(self, request: httpx2.Request) -> httpx2.Response:
        response = super().handle_request(request)
        text = response.headers.get("Date")
        self.date = parsedate_to_datetime(text) if text else datetime.now(UTC)
        return response


class _Session:
    """One connection with one reading of the credentials."""

    def __init__(self, account: Path, namespace: str | None) -> None:
        try:
            config = KubeConfig.from_service_account(account)  # never a kubeconfig: it may name any cluster
            context = ssl.create_default_context(cafile=account / "ca.crt")
        except (ConfigError, KeyError, OSError) as error:
            raise FileNotFoundError(
                f"no service account of Kubernetes in {account} ({error!r}); run this process in a pod, "
                "with automountServiceAccountToken: true"
            ) from error
        self.transport = _DatedTransport(verify=context)
        self.client = Client(config, timeout=TIMEOUT, trust_env=False, transport=self.transport)
        self.namespace: str = namespace or self.client.namespace.strip()
        self.close = weakref.finalize(self, self.transport.close)


class PodLister:
    """A provider for any thread and event loop. Each call is one consistent read, or raises OSError."""

    def __init__(self, selector: str, port: int | str, namespace: str | None, account: Path) -> None:
        self._selector, self._port, self._namespace, self._account = selector, port, namespace, account
        self._session: _Session | None = None
        self._renew_at = self._paused_until = -inf
        self._process, self._lock = os.getpid(), threading.Lock()

    async def __call__(self) -> list[Endpoint]:
        if self._process != os.getpid():  # the connection and the lock belong to the parent
            self._process, self._lock, self._session = os.getpid(), threading.Lock(), None
        return await on_daemon_thread(self._look_up)

    def _look_up(self) -> list[Endpoint]:
        _is_looking_up.set(True)
        if not self._lock.acquire(timeout=SHORT_PAUSE):
            raise TimeoutError("the API server of Kubernetes has not answered the last request yet")
        try:
            try:
                return self._list()
            except OSError:
                if not 0 < (pause := self._paused_until - clock()) <= SHORT_PAUSE:
                    raise
            sleep(pause)
            return self._list()
        finally:
            self._lock.release()

    def _list(self) -> list[Endpoint]:
        if clock() < self._paused_until:
            raise OSError("the API server of Kubernetes has asked for a pause (Retry-After)")
        session = self._open_session()
        try:
            # a key without a value reaches the server as it is written
            labels = dict.fromkeys([self._selector])
            pods = list(session.client.list(Pod, namespace=session.namespace, labels=labels, chunk_size=PAGE))
        except ApiError as error:
            if (seconds := error.response.headers.get("Retry-After", "")).isdecimal():
                self._paused_until = clock() + min(int(seconds), LONGEST_PAUSE)
            raise _explain(error, session.namespace) from error
        except httpx2.TransportError as error:
            self._renew_at = -inf  # the server may have a new certificate authority
            raise ConnectionError(
                f"cannot reach the API server of Kubernetes at {error.request.url.netloc.decode()}: {error!r}"
            ) from error
        if found := list_replicas(pods, self._port, session.transport.date):
            return found
        problem = f"runs with an address and the port {self._port!r}" if pods else "exists"
        raise OSError(f"no pod with the labels {self._selector!r} in namespace {session.namespace} {problem}")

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
