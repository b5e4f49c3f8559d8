"""Off loopback a member needs a secret, certificates or the opt-out, however it is started."""

import secrets
import socket
from contextlib import AsyncExitStack

import pytest

import rapid
from rapid import TLS, Cluster, Settings, SettingsError, TLSError, blocking
from rapid._member.transport import free_port
from rapid._tools.agent.agent_config import configured
from tests.support.joining import fail_to_join
from tests.support.processes import run_python

SECRET, HERE, EVERYWHERE = secrets.token_hex(32), "127.0.0.1:0", "0.0.0.0:0"
REFUSAL = "openssl rand -hex 32.*RAPID_SECRET.*tls=False.*--no-tls"


@pytest.mark.parametrize("options", [{}, {"tls": None}])
async def test_an_open_port_is_refused(options):
    with pytest.raises(TLSError, match=REFUSAL):
        await Cluster(EVERYWHERE, advertise=HERE, **options).start()


def test_an_open_port_is_refused_without_asyncio():
    with pytest.raises(TLSError, match=REFUSAL):
        blocking.Cluster(EVERYWHERE, advertise=HERE).start()


@pytest.mark.parametrize("command", [("agent",), ("run", "--name=a", "--bootstrap-expect=1", "--", "true")])
def test_the_commands_refuse_an_open_port(command):
    name, *rest = command
    done = run_python("-m", "rapid", name, "--listen", EVERYWHERE, "--advertise", HERE, *rest, check=False)
    assert done.returncode != 0
    assert "--no-tls" in done.stderr
    assert "Traceback" not in done.stderr


async def test_a_name_is_on_loopback_only_if_all_its_addresses_are(monkeypatch):
    async with Cluster("localhost:0"):
        pass

    async def look_up(host, port):
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (one, port)) for one in ("127.0.0.1", "0.0.0.0")]

    monkeypatch.setattr(free_port, "getaddrinfo", look_up)
    with pytest.raises(TLSError, match=REFUSAL):
        await Cluster("localhost:0").bind()


@pytest.mark.parametrize("variable", ["RAPID_SECRET", "RAPID_SECRET_FILE"])
@pytest.mark.parametrize("listen", [HERE, EVERYWHERE])
async def test_the_secret_in_the_environment_keeps_strangers_out(monkeypatch, tmp_path, variable, listen):
    (path := tmp_path / "secret").write_text(SECRET)
    monkeypatch.setenv(variable, SECRET if variable == "RAPID_SECRET" else str(path))
    async with AsyncExitStack() as stack:
        seed = await stack.enter_async_context(Cluster(listen, advertise=HERE, settings=Settings.local()))
        await fail_to_join(HERE, "TLS", seeds=[seed.endpoint], tls=False)
        friend = Cluster(HERE, seeds=[seed.endpoint], settings=Settings.local(), tls=TLS.from_secret(SECRET))
        assert (await stack.enter_async_context(friend)).view.size == 2


async def test_the_opt_out_listens_anywhere_and_reads_no_secret(monkeypatch):
    monkeypatch.setenv("RAPID_SECRET", SECRET)
    async with Cluster(EVERYWHERE, advertise=HERE, settings=Settings.local(), tls=False) as seed:
        monkeypatch.delenv("RAPID_SECRET")
        async with Cluster(HERE, seeds=[seed.endpoint], settings=Settings.local()) as other:
            assert other.view.size == 2


@pytest.mark.parametrize("variable", ["RAPID_SECRET", "RAPID_SECRET_FILE"])
def test_an_empty_variable_is_an_error(monkeypatch, variable):
    monkeypatch.setenv(variable, "")
    with pytest.raises(TLSError, match=variable):
        Cluster(HERE)


@pytest.mark.parametrize("value", [True, 0, ""])
def test_only_false_opts_out(value):
    with pytest.raises(SettingsError, match="tls: expected False or a TLS"):
        Cluster(HERE, tls=value)


async def test_the_test_kit_ignores_the_secret(monkeypatch, rapid_network):
    monkeypatch.setenv("RAPID_SECRET", SECRET)
    seed = await rapid_network.add()
    async with rapid.Cluster(rapid_network.address(), seeds=[seed.endpoint], settings=seed.settings) as own:
        assert own.view.size == 2


def test_only_the_flag_overrides_the_secret_of_a_command(monkeypatch):
    monkeypatch.setenv("RAPID_SECRET", SECRET)
    warnings = []
    assert configured({"tls": False}, warn=warnings.append).create_tls() is False
    assert warnings == ["secret (RAPID_SECRET) is ignored: --no-tls takes precedence"]
    with pytest.raises(SettingsError, match="tls_ca: TLS is turned off"):
        configured({"tls": False, "tls_ca": "ca.pem"})
    monkeypatch.setenv("RAPID_TLS", "false")
    with pytest.raises(SettingsError, match=r"secret: TLS is turned off \(RAPID_TLS\)"):
        configured({})


def test_a_command_that_is_told_to_use_tls_needs_a_secret(monkeypatch):
    monkeypatch.setenv("RAPID_TLS", "true")
    with pytest.raises(SettingsError, match="needs a secret"):
        configured({}).create_tls()


def test_a_member_without_tls_imports_none_of_it():
    program = f"import sys, rapid.blocking\nwith rapid.blocking.Cluster({HERE!r}): print(*sys.modules)"
    loaded = set(run_python("-c", program).stdout.split())
    assert "grpc" in loaded
    assert not loaded & {"cryptography", "rapid._member.transport.tls"}
