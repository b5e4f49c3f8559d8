"""Each file in deploy/ either starts its member with TLS, or does not start it."""

import argparse
import os
import re
import runpy
import secrets
from unittest.mock import AsyncMock

import pytest
import yaml

from rapid import TLSError
from rapid._tools.agent.agent_config import configured
from rapid._tools.bench.checkout import ROOT
from rapid.cli import main
from rapid.cli.agent import configure, given

DEPLOY = ROOT / "deploy"
UNIT = DEPLOY / "systemd" / "rapid-agent.service"
DROP_INS = sorted((DEPLOY / "systemd").glob("*.d/*.conf"))

OLDEST = 239
IN_OLDEST = (
    "After CapabilityBoundingSet Description DynamicUser Environment EnvironmentFile ExecStart KillSignal "
    "LimitNOFILE LockPersonality MemoryMax NoNewPrivileges PrivateDevices PrivateTmp ProtectControlGroups "
    "ProtectHome ProtectKernelModules ProtectKernelTunables ProtectSystem Restart RestartSec "
    "RestrictAddressFamilies RestrictNamespaces RestrictRealtime StateDirectory StateDirectoryMode "
    "SystemCallArchitectures SystemCallFilter TimeoutStopSec UnsetEnvironment WantedBy Wants %n %t"
)
SINCE = {
    **dict.fromkeys(IN_OLDEST.split(), OLDEST),
    "Type": 240,  # the value exec
    "ProtectHostname": 242,
    "ProtectKernelLogs": 244,
    "ProtectClock": 245,
    "LoadCredential": 247,
    "ProtectProc": 247,
    "%d": 251,
}
"""The first systemd with each directive and specifier. An older one skips the line, and starts the unit."""
VERSIONS = sorted(set(SINCE.values()))
UNUSABLE = ["", "\n", "$RAPID_SECRET", "${RAPID_SECRET}", "$(RAPID_SECRET)", "$(openssl rand -hex 32)"]


@pytest.fixture(autouse=True)
def no_variables(monkeypatch):
    for name in [name for name in os.environ if name.startswith("RAPID_")]:
        monkeypatch.delenv(name)


def read_directives(files, version):
    """Return the values of each directive that this systemd accepts. An empty value resets the list."""
    found = {}
    for file in files:
        for name, value in re.findall(r"^(\w+)=(.*)", file.read_text(encoding="utf-8"), re.MULTILINE):
            if all(SINCE[needed] <= version for needed in (name, *re.findall("%.", value))):
                found[name] = [*found.get(name, ()), value] if value else []
    return found


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Return a function that prepares the service as systemd does, and returns the agent's TLS."""
    (etc := tmp_path / "etc" / "rapid").mkdir(parents=True)
    (etc / "secret").write_text(f"{secrets.token_hex(32)}\n")
    assert main(["certs", str(etc / "tls"), "--host", "10.0.0.7"]) == 0
    issued = {"ca.pem": "ca.crt", "member-10.0.0.7.pem": "tls.crt", "member-10.0.0.7.key": "tls.key"}
    for name, installed in issued.items():
        (etc / "tls" / name).rename(etc / "tls" / installed)
    (credentials := tmp_path / "run" / "credentials" / UNIT.name).mkdir(parents=True)

    def start(files, version):
        unit = read_directives(files, version)
        for name, source in (value.split(":/") for value in unit.get("LoadCredential", ())):
            if (tmp_path / source).exists():
                (credentials / name).write_bytes((tmp_path / source).read_bytes())
        specifiers = {"%t": str(tmp_path / "run"), "%n": UNIT.name, "%d": str(credentials)}
        for name, value in (word.split("=") for word in " ".join(unit.get("Environment", ())).split()):
            if name not in unit.get("UnsetEnvironment", ()):
                monkeypatch.setenv(name, re.sub("%.", lambda found: specifiers[found[0]], value))
        (command,) = unit["ExecStart"]
        arguments = command.replace("${LISTEN}", "10.0.0.7:7400").replace("$SEEDS", "").split()[2:]
        configure(parser := argparse.ArgumentParser())
        return configured(given(parser.parse_args(arguments)), None, pytest.fail).create_tls()

    return start


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("drop_ins", [[], *([one] for one in DROP_INS)], ids=len)
def test_the_unit_uses_tls_with_every_systemd_or_fails(start, drop_ins, version):
    if version < SINCE["LoadCredential"]:
        with pytest.raises(TLSError, match="No such file"):
            start([UNIT, *drop_ins], version)
    else:
        assert start([UNIT, *drop_ins], version).verify_address == bool(drop_ins)


@pytest.mark.parametrize("content", [None, ""], ids=["missing", "empty"])
@pytest.mark.parametrize("name", ["secret", "tls/ca.crt", "tls/tls.crt", "tls/tls.key"])
def test_the_unit_fails_without_one_of_its_files(start, tmp_path, name, content):
    (file := tmp_path / "etc" / "rapid" / name).unlink()
    if content is not None:
        file.write_text(content)
    with pytest.raises(TLSError):
        start([UNIT] if name == "secret" else [UNIT, *DROP_INS], VERSIONS[-1])


@pytest.mark.parametrize("value", UNUSABLE)
@pytest.mark.parametrize("variable", ["RAPID_SECRET", "RAPID_SECRET_FILE"])
def test_the_agent_of_the_image_refuses_an_empty_or_unexpanded_secret(monkeypatch, variable, value):
    monkeypatch.setenv(variable, value)
    with pytest.raises(TLSError):
        configured({"listen": "10.0.0.7:7400"}).create_tls()


@pytest.mark.parametrize("value", [None, *UNUSABLE])
@pytest.mark.parametrize(("program", "entry"), [("web.py", "create_member"), ("replica.py", "main")])
async def test_the_programs_of_the_image_need_a_secret(monkeypatch, program, entry, value):
    variables = {"POD_IP": "127.0.0.1", "SELECTOR": "a=b", "RAPID_SEED_DNS": "localhost:7400"}
    for name, text in (variables | {"RAPID_WITNESS": "true", "RAPID_WITNESS_WAIT": "14"}).items():
        monkeypatch.setenv(name, text)
    if value is not None:
        monkeypatch.setenv("RAPID_SECRET", value)
    monkeypatch.setattr("rapid.discovery.kubernetes", lambda *_, **__: list)
    # a pod's address is not on loopback
    monkeypatch.setattr("rapid._member.transport.transport.try_bind", AsyncMock(return_value=["10.0.0.7"]))
    with pytest.raises(TLSError, match="RAPID_SECRET"):
        await runpy.run_path(str(DEPLOY / "kubernetes" / program))[entry]()


def test_compose_and_the_manifests_require_their_secret():
    for service in yaml.safe_load((DEPLOY / "compose.yaml").read_bytes())["services"].values():
        assert service["environment"]["RAPID_SECRET"].startswith("${RAPID_SECRET:?")
    for file in (DEPLOY / "kubernetes").glob("*.yaml"):
        for resource in yaml.safe_load_all(file.read_bytes()):
            if pod := resource.get("spec", {}).get("template"):
                assert "'rapid-secret'" in str(pod), file
                assert "'optional'" not in str(pod), file
