"""What a configuration must not say; the field at fault is named."""

import dataclasses
from pathlib import Path
from typing import Any

import pytest

from rapid import TLS, Endpoint, Settings, SettingsError
from rapid._tools.agent.agent_config import AgentConfig
from rapid._tools.agent.service import AgentService

NO_FILES: dict[str, Any] = {
    "tls_ca": "/nowhere/ca.pem",
    "tls_certificate": "/nowhere/member.pem",
    "tls_key": "/nowhere/member.key",
}


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({}, "listen: missing"),
        ({"listen": "x"}, "listen: invalid address 'x'"),
        ({"seeds": ("a:1", "x")}, "seeds: invalid address 'x'"),
        ({"seeds": ("a:1",), "seed_srv": "b"}, "seed_srv: not allowed with seeds; give one of "),
        ({"metadata": {"": "x"}}, "metadata: '=x': expected KEY=VALUE"),
        (
            {"settings": {"detector_failures": 11}},
            "detector_failures: must be between",
        ),
        ({"tls_ca": "x"}, "tls: incomplete; give tls_ca, tls_certificate and tls_key together"),
        ({"tls_verify_address": True}, "tls_verify_address: no effect without tls_ca, tls_certificate"),
        ({"tls_mutual": False}, "tls_mutual: no effect without tls_ca, tls_certificate and tls_key"),
        ({"tls_server_name": "a.example"}, "tls_server_name: no effect without tls_ca"),
        ({**NO_FILES, "tls_verify_address": True, "tls_mutual": False}, "tls_verify_address: needs mutual"),
        ({**NO_FILES, "tls_server_name": "10.0.0.1"}, "tls_server_name: '10.0.0.1' is not a DNS name"),
        ({**NO_FILES}, "tls_ca: /nowhere/ca.pem: No such file"),
        ({"cluster_id": "x"}, "cluster_id: "),
        ({"cluster_name": "a\nb"}, "cluster_name: 'a\\nb' has characters that are not printable"),
        ({"bootstrap_expect": 0}, "bootstrap_expect: expected an integer"),
    ],
)
def test_no_cluster(fields: dict[str, Any], error: str) -> None:
    listen = {} if not fields else {"listen": "127.0.0.1:0"}
    with pytest.raises(SettingsError) as problem:
        AgentConfig(**{**listen, **fields}).cluster()
    assert str(problem.value).startswith(error)


def test_the_settings() -> None:
    made = AgentConfig(settings={"base": "local", "detector_window": 20, "join_timeout": 3.5})
    assert made.as_settings() == Settings.local(detector_window=20, join_timeout=3.5)
    assert AgentConfig().as_settings() == Settings.lan()


def test_the_admin_endpoint_is_off_unless_asked_for() -> None:
    assert AgentConfig().admin_at() is None
    assert AgentConfig(admin="7480").admin_at() == Endpoint("127.0.0.1", 7480)
    with pytest.raises(SettingsError, match="admin: invalid address 'x'"):
        AgentConfig(admin="x").admin_at()
    for token in ("", "a\nb", "é", "${ADMIN_TOKEN}", "arn:aws:ssm:eu-west-1:1:parameter/token"):
        with pytest.raises(SettingsError, match=r"admin_token: (expected a secret|got a path)"):
            AgentService(AgentConfig(listen="127.0.0.1:0", admin="7480", admin_token=token), print)


def test_all_that_tls_takes_can_be_said(tmp_path: Path) -> None:
    assert {f"tls_{field.name}" for field in dataclasses.fields(TLS)} == {
        field.name for field in dataclasses.fields(AgentConfig) if field.name.startswith("tls_")
    }
    from rapid.cli.certificate_authority import CertificateAuthority, alternative_names

    made = CertificateAuthority.found_in(tmp_path).certify(
        "a", alternative_names(["127.0.0.1", "a.example"]), 1
    )
    files: dict[str, Any] = {
        "tls_ca": str(made.ca),
        "tls_certificate": str(made.certificate),
        "tls_key": str(made.key),
    }
    paths: dict[str, Any] = {"ca": str(made.ca), "certificate": str(made.certificate), "key": str(made.key)}
    said: list[dict[str, Any]] = [
        {},
        {"mutual": False},
        {"verify_address": True},
        {"server_name": "a.example"},
    ]
    for options in said:
        fields = {f"tls_{name}": value for name, value in options.items()}
        assert AgentConfig(listen="127.0.0.1:0", **files, **fields).create_tls() == TLS(**paths, **options)


def test_a_placement_that_nothing_shows_is_a_mistake() -> None:
    with pytest.raises(SettingsError, match="placement: no effect without admin"):
        AgentConfig(placement="placement.sqlite").admin_at()
