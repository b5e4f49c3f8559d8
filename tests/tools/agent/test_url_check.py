"""An agent that checks the service beside it, which is a real HTTP server here."""

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

import rapid
from rapid._tools.agent.agent_config import configured
from rapid._tools.agent.targets import scrape_targets
from tests.support.waiting import until


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response_only(self.server.status if self.path == "/health?who=%C3%A4" else 404)
        self.end_headers()


@pytest.fixture
def service():
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.status, server.url = 204, f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


async def test_an_agent_is_sick_while_its_service_fails(service, monkeypatch):
    monkeypatch.setenv("http_proxy", service.url)  # as a proxy it would answer 404
    monkeypatch.setenv("RAPID_SELF_CHECK", f"{service.url}/health?who=ä")
    fields = {"listen": "127.0.0.1:0", "self_check_interval": "50ms", "self_check_timeout": 30}
    async with configured(fields).cluster() as member:

        def count_targets(**options):
            return len(scrape_targets(member.view, "metrics", 80, member.endpoint, **options))

        assert member.status.is_ready
        service.status = 503
        assert "503" in await until(lambda: member.me.sick)
        assert (count_targets(), count_targets(with_sick=True)) == (0, 1)
        service.status = 200
        await until(count_targets)
        assert member.me.metadata == {"rapid.exclusive": "no"}


@pytest.mark.parametrize(
    ("field", "value"),
    [
        *[
            ("self_check", url)
            for url in ("localhost:80", "http://", "http://a:x", "http://a b", "http://u:p@a")
        ],
        ("self_check_interval", "0"),
        ("self_check_timeout", "soon"),
        ("self_check_failures", "0"),
    ],
)
def test_a_bad_value_is_named(field, value):
    with pytest.raises(rapid.SettingsError) as caught:
        configured({"listen": "127.0.0.1:0", "self_check": "http://127.0.0.1/", field: value}).cluster()
    assert caught.value.field == field


def test_timing_without_a_url_is_refused():
    with pytest.raises(rapid.SettingsError) as caught:
        configured({"listen": "127.0.0.1:0", "self_check_passes": "3"}).cluster()
    assert caught.value.field == "self_check_passes"
