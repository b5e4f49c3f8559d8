"""An agent publishes no secret, and one that has a secret takes commands only with its token."""

import asyncio
import secrets

import pytest

from rapid import SettingsError
from rapid._tools.agent.address import admin_url
from rapid._tools.agent.agent_config import AgentConfig, configured
from rapid._tools.agent.service import AgentService
from rapid.cli.remote import AgentClient, Refused
from tests.support.waiting import until

SECRET = secrets.token_hex(32)


@pytest.mark.parametrize("table", ["metadata", "settings"])
@pytest.mark.parametrize(
    "name", ["secret", "admin_token", "admin-token", "RAPID_SECRET", "tls_key", "seed_dns"]
)
def test_an_option_below_a_table_is_refused(tmp_path, table, name):
    (path := tmp_path / "agent.toml").write_text(f'listen = "127.0.0.1:0"\n[{table}]\n{name} = "{SECRET}"')
    with pytest.raises(SettingsError) as caught:
        configured({}, str(path))
    assert SECRET not in str(caught.value)


@pytest.mark.parametrize(
    "line", ["client = true", "votes = false", 'VOTES = "no"', "witness = 1", "tls = true"]
)
def test_a_switch_below_the_metadata_is_refused(tmp_path, line):
    (path := tmp_path / "agent.toml").write_text(f'listen = "127.0.0.1:0"\n[metadata]\n{line}')
    with pytest.raises(SettingsError, match="above the first table"):
        configured({}, str(path))


def test_metadata_may_have_the_name_of_a_switch(tmp_path):
    (path := tmp_path / "agent.toml").write_text('listen = "127.0.0.1:0"\n[metadata]\nclient = "acme"')
    assert configured({}, str(path)).metadata == {"client": "acme"}


@pytest.mark.parametrize("secret", [None, SECRET], ids=["plaintext", "secret"])
async def test_local_users_cannot_command_an_agent_that_has_a_secret(secret):
    reports = []
    agent = AgentService(AgentConfig(listen="127.0.0.1:0", admin="0", secret=secret), reports.append)
    running = asyncio.create_task(agent.run())
    try:
        await until(lambda: any(report["event"] == "view" for report in reports))
        client = AgentClient(*admin_url(next(report["url"] for report in reports if "url" in report)))
        assert (await asyncio.to_thread(client.get, "/members"))["size"] == 1
        update = asyncio.to_thread(client.post, "/update", {"metadata": {"a": "b"}})
        if secret:
            with pytest.raises(Refused, match="RAPID_ADMIN_TOKEN"):
                await update
        else:
            assert (await update)["members"][0]["metadata"]["a"] == "b"
    finally:
        await agent.leave()
        await running
