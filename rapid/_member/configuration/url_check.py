"""The self-check of an agent: an HTTP request to the service beside it."""

from contextlib import closing
from http.client import HTTPConnection, HTTPSConnection, InvalidURL
from string import punctuation
from urllib.parse import quote, urlsplit

from rapid.errors import SettingsError


class BadStatus(Exception):
    """The checked service has answered with an HTTP status outside 200 to 299."""


class UrlCheck:
    """Passes while a GET of ``url`` gives a status from 200 to 299. It uses no proxy or redirect.

    Raises :class:`SettingsError` for an invalid URL. No error quotes it, since its query may hold a secret.
    """

    def __init__(self, url: str) -> None:
        try:
            parts = urlsplit(url)
            if parts.scheme not in ("http", "https"):
                raise ValueError("it does not begin with http:// or https://")
            if not parts.hostname or parts.port == 0:
                raise ValueError("it has no host, or port 0")
            if parts.username is not None:
                raise ValueError("a user name or password is not supported")
            self._kind = HTTPSConnection if parts.scheme == "https" else HTTPConnection
            self._address = parts.hostname, parts.port or self._kind.default_port
            HTTPConnection(*self._address)  # validates the host, without connecting
            self._target = quote((parts.path or "/") + (parts.query and f"?{parts.query}"), safe=punctuation)
        except (ValueError, InvalidURL) as problem:
            example = "http://127.0.0.1:8000/health"
            raise SettingsError("self_check", f"invalid URL: {problem}; give one such as {example}") from None

    def __call__(self, timeout: float) -> bool:
        with closing(self._kind(*self._address, timeout=timeout)) as connection:
            connection.request("GET", self._target, headers={"Connection": "close", "User-Agent": "rapid"})
            with connection.getresponse() as response:
                if not 200 <= response.status < 300:
                    raise BadStatus(f"HTTP {response.status} {response.reason}")
        return True
