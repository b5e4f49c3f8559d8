"""Reads ``--rdzv-endpoint`` and ``--rdzv-conf``."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import fields
from math import inf
from typing import Any

import rapid
from rapid.durations import require_seconds

JOB = "torchrun.job"
"""The metadata key that marks a member as a node of a job."""
_BASES = {"lan": rapid.Settings.lan, "wan": rapid.Settings.wan, "local": rapid.Settings.local}
_SETTINGS = {field.name: int if field.type == "int" else str for field in fields(rapid.Settings)}
_MEMBER = dict.fromkeys(("listen", "advertise", "cluster_name", "state"), str)
_MEMBER_VALUES = {"votes": bool, "merge": bool, "bootstrap_expect": int}
_TLS = dict.fromkeys(("tls_ca", "tls_certificate", "tls_key", "tls_server_name"), str)
_OWN = dict.fromkeys(
    ("settings", "timeout", "join_timeout", "last_call_timeout", "close_timeout", "read_timeout"), str
)
_KINDS = {
    **_OWN,
    **_MEMBER,
    **_MEMBER_VALUES,
    **_TLS,
    "tls_mutual": bool,
    "tls_verify_address": bool,
    **_SETTINGS,
}
_TRUTH = {"true": True, "yes": True, "1": True, "false": False, "no": False, "0": False}


class Options:
    """The options of one node. Raises :class:`rapid.SettingsError` for an unknown key or an invalid value."""

    def __init__(
        self, job: str, endpoints: str, min_nodes: int, max_nodes: int, conf: Mapping[str, Any]
    ) -> None:
        self.job, self.min_nodes, self.max_nodes = job, min_nodes, max_nodes
        given = {key: _convert(key, str(value)) for key, value in conf.items()}
        # torchrun always passes timeout, as 900 unless the user has set it
        timeout = given.get("timeout", "900")
        self.join_timeout = _pop_seconds(given, "join_timeout", "600" if timeout == "900" else timeout)
        self.last_call_timeout = _pop_seconds(given, "last_call_timeout", "30")
        self.close_timeout = _pop_seconds(given, "close_timeout", "30")
        self.read_timeout = _pop_seconds(given, "read_timeout", "60")
        names = dict.fromkeys(re.findall(r"[^\s,;]+", endpoints))
        self.seeds = [rapid.Endpoint.parse(n if re.search(r":[^\]]*$", n) else f"{n}:7400") for n in names]
        if not self.seeds:
            raise rapid.SettingsError("--rdzv-endpoint", "missing; list three nodes, as a:7400,b:7400,c:7400")
        if (base := _BASES.get(given.get("settings", "lan"))) is None:
            raise rapid.SettingsError("settings", f"{given['settings']!r}: expected lan, wan or local")
        tls = {key.removeprefix("tls_"): value for key, value in given.items() if key.startswith("tls_")}
        if tls and not {"ca", "certificate", "key"} <= tls.keys():
            raise rapid.SettingsError("tls", "incomplete; give tls_ca, tls_certificate and tls_key together")
        self.member: dict[str, Any] = {
            "seeds": self.seeds,
            "cluster_name": job,
            "metadata": {JOB: job},
            # so that the first endpoint may be missing, and founds no second cluster when it restarts alone
            "bootstrap_expect": len(self.seeds) // 2 + 1,
            "settings": base(join_timeout=inf, **{key: given[key] for key in given.keys() & _SETTINGS}),
            "tls": rapid.TLS(**tls) if tls else None,
            **{key: given[key] for key in given.keys() & {*_MEMBER, *_MEMBER_VALUES}},
        }
        """The arguments of :class:`rapid.Cluster`."""


def _convert(key: str, text: str) -> Any:
    if (kind := _KINDS.get(key)) is None:
        known = ", ".join(name for name in _KINDS if name in _OWN or name not in _SETTINGS)
        raise rapid.SettingsError(key, f"unknown key in --rdzv-conf; expected {known} or a field of Settings")
    try:
        return _TRUTH[text.lower()] if kind is bool else kind(text)
    except (KeyError, ValueError):
        expected = "true or false" if kind is bool else "a whole number"
        raise rapid.SettingsError(key, f"{text!r}: expected {expected}") from None


def _pop_seconds(given: dict[str, Any], key: str, default: str) -> float:
    if (seconds := require_seconds(key, given.pop(key, default))) < 0:
        raise rapid.SettingsError(key, f"{seconds} s; take 0 or more")
    return min(seconds, 1e6) if key == "read_timeout" else seconds
