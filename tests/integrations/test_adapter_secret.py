"""The adapters protect the member that they create with the secret in the environment."""

import secrets

import pytest

import rapid
from rapid.integrations.channels import RapidChannelLayer
from rapid.integrations.socketio import RapidManager


@pytest.mark.parametrize("adapter", [RapidChannelLayer, RapidManager])
def test_a_weak_secret_is_refused_at_once(adapter, monkeypatch, tmp_path):
    monkeypatch.setenv("RAPID_SECRET", "hunter2")
    with pytest.raises(rapid.TLSError, match="RAPID_SECRET: the secret is too weak"):
        adapter(tmp_path)
    adapter(tmp_path, tls=False)


async def test_an_adapter_joins_a_cluster_with_the_secret(monkeypatch):
    monkeypatch.setenv("RAPID_SECRET", secrets.token_hex(32))
    async with rapid.Cluster("127.0.0.1:0") as seed:
        layer = RapidChannelLayer(seeds=[seed.endpoint], votes=False)
        try:
            await layer.send(channel := await layer.new_channel(), {"type": "x"})
            assert await layer.receive(channel) == {"type": "x"}
            await seed.wait_for(size=2)
        finally:
            await layer.close()


async def test_an_adapter_refuses_an_open_port(tmp_path):
    layer = RapidChannelLayer(tmp_path, listen="0.0.0.0:0", advertise="127.0.0.1:0")
    try:
        with pytest.raises(rapid.TLSError, match="RAPID_SECRET.*tls=False"):
            await layer.new_channel()
    finally:
        await layer.close()
