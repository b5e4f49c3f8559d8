"""Reads ``--rdzv-endpoint`` and ``--rdzv-conf``."""

import os
import re
from collections.abc import Mapping
from dataclasses import fields
from typing import Any, Literal

import rapid
from rapid._member.parsing import parse_address, trim
from rapid.durations import require_seconds
from rapid.errors import EndpointError

_TIMEOUTS = {"timeout": 600, "last_call_timeout": 30, "close_timeout": 30, "read_timeout": 60}
_MEMBER = ("listen", "advertise", "votes", "merge", "bootstrap_expect", "cluster_id", "cluster_name", "state")
_TLS = ("tls", "secret_file", *(f"tls_{field.name}" for field in fields(rapid.TLS)))
_KEYS = ("join_timeout", *_TIMEOUTS, *_MEMBER, *_TLS, "settings")
_SETTINGS = {field.name for field in fields(rapid.Settings)}
_TRUTH = {"true": True, "yes": True, "1": True, "false": False, "no": False, "0": False}


class Options:
    """The options of one node. Raises :class:`rapid.SettingsError` for an unknown key or an invalid value."""

    def __init__(self, job: str, endpoints: str, nodes: tuple[int, int], conf: Mapping[str, Any]) -> None:
        self.job, (self.min_nodes, self.max_nodes) = job, nodes
        given = {key: _convert(key, str(value)) for key, value in (_TIMEOUTS | dict(conf)).items()}
        self.last_call_timeout, self.close_timeout = given["last_call_timeout"], given["close_timeout"]
        self.read_timeout = given["read_timeout"]
        names = filter(None, map(trim, endpoints.split(",")))
        self.seeds = list(dict.fromkeys(map(_parse_endpoint, names)))
        if not self.seeds:
            raise rapid.SettingsError("--rdzv-endpoint", "missing; list three nodes, as a:7400,b:7400,c:7400")
        if (preset := given.get("settings", "lan")) not in ("lan", "wan", "local"):
            raise rapid.SettingsError("settings", f"{preset!r}: expected lan, wan or local")
        settings = {"join_timeout": given["timeout"]} | {key: given[key] for key in given.keys() & _SETTINGS}
        if preset == "lan":  # nodes of all releases must have equal terms
            settings.setdefault("lease", 2.0)
        if "advertise" in given and "listen" not in given:
            raise rapid.SettingsError("advertise", "give listen as well, or use --local-addr")
        self.member: dict[str, Any] = {
            "seeds": self.seeds,
            "cluster_name": job,
            "settings": getattr(rapid.Settings, preset)(**settings),
            "tls": _create_tls(given),
            **{key: given[key] for key in given.keys() & _MEMBER},
        }
        self.terms = (
            f"--nnodes {self.min_nodes}:{self.max_nodes} and lease={self.member['settings'].lease:g}s"
        )
        """The options that must be equal on all nodes."""


def _parse_endpoint(text: str) -> rapid.Endpoint:
    """Parse one endpoint strictly: a node would wait 15 minutes for a host that cannot exist."""
    endpoint = parse_address(text if re.search(r":[^\]]*$", text) else f"{text}:7400")
    if not re.fullmatch(r"[\w.-]+|[\da-fA-F.]*:[\da-fA-F:.]+(%[\w.-]+)?", endpoint.host):
        raise EndpointError(
            f"invalid address {text!r} in --rdzv-endpoint: the host has quotation marks or other "
            "punctuation; write each host in full, with commas between them, as a:7400,b:7400,c:7400"
        )
    return endpoint


def _create_tls(given: Mapping[str, Any]) -> rapid.TLS | Literal[False] | None:
    files = {key.removeprefix("tls_"): value for key, value in given.items() if key.startswith("tls_")}
    if given.get("tls") is False:
        if others := given.keys() & _TLS[1:]:
            raise rapid.SettingsError(min(others), "not allowed with tls=false; give one of them")
        return False
    if "secret_file" in given:
        if files:
            raise rapid.SettingsError("secret_file", f"not allowed with tls_{min(files)}; give one of them")
        return rapid.TLS.from_secret_file(os.path.expanduser(trim(given["secret_file"])))
    if not files:
        return rapid.TLS.from_environment(required="tls" in given)
    if not {"ca", "certificate", "key"} <= files.keys():
        raise rapid.SettingsError("tls", "incomplete; give tls_ca, tls_certificate and tls_key together")
    return rapid.TLS(**files)


def _convert(key: str, text: str) -> Any:
    if key in ("secret", "tls_secret"):
        raise rapid.SettingsError(
            key, "other users can read command-line arguments; set RAPID_SECRET, or give secret_file"
        )
    if key not in _KEYS and key not in _SETTINGS:
        expected = f"{', '.join(_KEYS)} or a field of Settings"
        raise rapid.SettingsError(key, f"unknown key in --rdzv-conf; expected {expected}")
    if key in _TIMEOUTS:
        if not 0 <= (seconds := require_seconds(key, text)) < 86400:
            raise rapid.SettingsError(key, f"{text!r}: expected 0 or more, and less than a day")
        return seconds
    if key in ("votes", "merge", "tls", "tls_mutual", "tls_verify_address"):
        if text.lower() not in _TRUTH:
            raise rapid.SettingsError(key, f"{text!r}: expected true or false")
        return _TRUTH[text.lower()]
    return int(text) if text.isdecimal() and (key in _SETTINGS or key == "bootstrap_expect") else text
