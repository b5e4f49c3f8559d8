"""The admin token: what counts as one, where it is read from, and what it guards."""

import asyncio
import base64
import os
import random
import string
import textwrap
from contextlib import closing
from http.client import HTTPConnection
from itertools import count

import pytest
from structlog.testing import capture_logs

from rapid import SettingsError
from rapid._tools.agent.admin import Admin
from rapid._tools.agent.admin_access import AdminAccess
from rapid._tools.agent.agent_config import configured
from rapid._tools.agent.service import AgentService
from rapid.cli import main
from rapid.integrations.admin_token import FILE_VARIABLE, VARIABLE, Tokens, choose_token
from tests.support.waiting import WITHIN, until

from .stub import Stub, member
from .test_admin import ask

PLACEHOLDERS = [
    *("$(openssl rand -hex 16)", "$(pw)", "`openssl rand -hex 16`", "${T}", "${T:-}", "prod-${T}", "$T"),
    *("{{ token }}", "{{.T}}", "${{ secrets.T }}", '"{{ t }}"', "'$TOKEN'", "<no value>", "<nil>", "null"),
    *('""', "''", '" "', "'\"\"'", "#", "# fill in", "<your-token>", "$(<token)", "{{lookup('password')}}"),
    *("${A:-${B}}", "${A}-${B}", "${{secrets.T}}", "PROD_$(T)", "k8s-{{.T}}-1", "Prod-{{ t | b64enc }}"),
]
BYTES = random.Random(1).randbytes(128)
HEX = BYTES[:16].hex()


def encode(size):
    return base64.b64encode(BYTES[:size]).decode()


def wrap(text, width):
    return textwrap.fill(text, width) + "\n"


NOT_TOKENS = {
    "several lines": [
        *(wrap(encode(size), width) for size in (60, 64, 96, 128) for width in (40, 64, 76)),
        *(wrap(BYTES[:size].hex(), 60) for size in (32, 48, 60)),
        wrap(BYTES[:40].hex(), 64),
        *(f"{heading}\n{HEX}" for heading in ("token", "2027-01-01", "production\n", "[admin]", "=" * 32)),
        *(f"{heading}\n{HEX}" for heading in ("Production-Admin-Token-2027-01-10", "The admin token")),
        *(f"{HEX}\n{line}" for line in ("EOF", f"TOKEN={HEX}", f"{HEX} # old", f'"{HEX}"', encode(32))),
    ],
    "encrypted": [
        f"-----BEGIN AGE ENCRYPTED FILE-----\n{wrap(encode(96), 64)}-----END AGE ENCRYPTED FILE-----\n",
        f"$ANSIBLE_VAULT;1.1;AES256\n{wrap(BYTES.hex(), 80)}",
        f'{{\n\t"data": "ENC[AES256_GCM,data:{encode(32)},type:str]",\n\t"sops": {{}}\n}}\n',
        base64.b64encode(b"Salted__" + BYTES[:56]).decode(),
    ],
}


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.setenv(FILE_VARIABLE, str(path := tmp_path / "token"))
    return path


@pytest.mark.parametrize("text", PLACEHOLDERS)
def test_a_placeholder_is_no_token(text, file, monkeypatch):
    file.write_text(text)
    with pytest.raises(SettingsError, match=r"^token: .*placeholder"):
        choose_token(text)
    with pytest.raises(SettingsError, match=f"^{FILE_VARIABLE}: .*placeholder"):
        choose_token(None)
    monkeypatch.delenv(FILE_VARIABLE)
    monkeypatch.setenv(VARIABLE, text)
    with pytest.raises(SettingsError, match=r"^admin_token: .*placeholder"):
        AgentService(configured({"listen": "127.0.0.1:0", "admin": "0"}, None), print)


@pytest.mark.parametrize(
    "text",
    [
        *("key", "q2+/Zw==", "a$b(c){d}<e>'f", "two words", "Vn3k:Qw8.pT2-yLc6RfA", "a=b", '"quoted"', "[x]"),
        *("#k7!Rw2&pQ", "q!$(7Zr%)Lw2", "${Rw2pQ7kLm9x!Tz", "{{Rw2pQ7kLm9x}Tz", "<k7!Rw2&pQ>", encode(48)),
    ],
    ids=count(),
)
def test_a_file_with_one_line_holds_the_same_token_as_the_variable(text, file):
    file.write_text(f"\n{text}\n\n")
    assert choose_token(text).values == choose_token(None).values == [text]


@pytest.mark.parametrize(
    ("symbols", "length"),
    [(".,:-_", 20), ("!@#$%&*()-_=+[]{}<>:?", 16), ("!@#$%&*()-_=+[]{}<>:?", 32), ("", 8), ("-_", 43)],
    ids=["ansible", "terraform", "terraform long", "pwgen", "token_urlsafe"],
)
def test_no_generated_password_is_refused(symbols, length):
    draw = random.Random(1).choices
    for _ in range(1000):
        password = "".join(draw(string.ascii_letters + string.digits + symbols, k=length))
        assert choose_token(password).accept(password)


def test_a_replaced_file_takes_effect_at_the_next_request(file):
    old, new = HEX, BYTES[:32].hex()
    file.write_text(f"# rotated\n{old}\n", "utf-8-sig", newline="\r\n")
    tokens = choose_token(None)

    def accepted():
        return [token for token in (old, new, "", "# rotated", "${T}") if tokens.accept(token)]

    assert accepted() == [old]
    file.write_text(f"{new}\n{old}\n")
    assert accepted() == [old, new]
    file.write_text(f"{new}\n#{old}\n")
    assert accepted() == [new]
    file.write_text("${T}")
    with capture_logs() as logged:
        assert accepted() == []
    assert [entry["event"] for entry in logged] == ["admin token rejected"]


def test_a_refused_file_keeps_only_the_previous_tokens_that_it_still_lists(file):
    file.write_text("old")
    tokens = choose_token(None)
    file.write_text("new\nold\n")
    assert (tokens.accept("old"), tokens.accept("new")) == (True, False)
    file.write_text("new\nnewer\n")
    assert not tokens.accept("old")


@pytest.mark.parametrize(
    "content",
    [b"\xff", "new".encode("utf-16"), b"k" * 70_000, None],
    ids=["latin", "wide", "large", "folder"],
)
def test_an_unreadable_file_revokes_its_tokens(file, content):
    file.write_text("old")
    tokens = choose_token(None)
    file.unlink()
    file.mkdir() if content is None else file.write_bytes(content)
    assert not tokens.accept("old")


@pytest.mark.parametrize("token", [HEX, BYTES[:32].hex()])
def test_the_holder_of_a_token_that_is_commented_out_cannot_send_the_comment(file, token):
    file.write_text(f"{token}\n")
    tokens = choose_token(None)
    file.write_text(f"#{token}\n")
    assert not tokens.accept(token)
    assert not tokens.accept(f"#{token}")


@pytest.mark.parametrize(
    "text", [None, "", " \r\n", f"# {HEX}\n"], ids=["deleted", "empty", "blank", "commented out"]
)
def test_a_deleted_or_emptied_file_revokes_its_tokens_until_they_return(file, text):
    file.write_text(HEX)
    tokens = choose_token(None)
    file.unlink() if text is None else file.write_text(text)
    with capture_logs() as logged:
        assert [tokens.accept(given) for given in (HEX, HEX, "")] == [False] * 3
    assert [(entry["event"], entry["consequence"]) for entry in logged] == [
        ("admin token rejected", "no token is valid")
    ]
    file.write_text(HEX)
    assert tokens.accept(HEX)


@pytest.mark.parametrize(
    ("cause", "text"), [(cause, text) for cause, texts in NOT_TOKENS.items() for text in texts], ids=count()
)
@pytest.mark.parametrize("newline", ["\n", "\r\n"], ids=["lf", "crlf"])
def test_a_file_with_anything_but_tokens_is_refused_at_the_start_and_at_a_reload(file, cause, text, newline):
    file.write_text("previous")
    tokens = choose_token(None)
    file.write_text(text, newline=newline)
    with pytest.raises(SettingsError, match=cause) as caught:
        choose_token(None)
    assert HEX not in str(caught.value)
    with capture_logs() as logged:
        assert not any(map(tokens.accept, text.split("\n")))
        assert not tokens.accept("previous")
    assert [entry["reason"] for entry in logged] == [caught.value.problem]


@pytest.mark.parametrize(
    "lines",
    [
        [HEX],
        ["# production", "a$b(c){d}<e>'f"],
        [BYTES[:32].hex(), HEX.upper()],
        ["# new", BYTES[:32].hex(), "", "  # old", HEX],
    ],
    ids=count(),
)
def test_a_file_may_hold_comments_and_several_tokens(file, lines):
    file.write_text("\n".join(lines), "utf-8-sig", newline="\r\n")
    assert choose_token(None).values == [line for line in lines if line and "# " not in line]


@pytest.mark.linux
def test_a_pipe_is_read_once(file):
    reader, writer = os.pipe()
    os.write(writer, b"key\n")
    os.close(writer)
    with open(reader), capture_logs() as logged:
        assert choose_token(None, file=f"/dev/fd/{reader}").accept("key")
    assert logged == []


@pytest.mark.parametrize(
    "content",
    [None, b"", b"# key\n", b"#old\n#older", "key".encode("utf-16"), b"k" * 70_000],
    ids=range(6),
)
def test_an_unusable_file_is_refused(file, content):
    if content is not None:
        file.write_bytes(content)
    with pytest.raises(SettingsError, match=f"^{FILE_VARIABLE}: "):
        choose_token(None)


def test_the_variables_exclude_each_other_and_neither_may_be_empty(file, monkeypatch):
    file.write_text("filed")
    monkeypatch.setenv(VARIABLE, "key")
    with pytest.raises(SettingsError, match="give one of them"):
        choose_token(None)
    assert choose_token("given").values == ["given"]
    monkeypatch.delenv(VARIABLE)
    for path in ("", "hunter2"):
        monkeypatch.setenv(FILE_VARIABLE, path)
        with pytest.raises(SettingsError, match="cannot read") as caught:
            AgentService(configured({"listen": "127.0.0.1:0", "admin": "0"}, None), print)
        assert "hunter2" not in str(caught.value)


async def test_an_agent_and_the_commands_read_the_file(file, tmp_path, monkeypatch):
    file.write_text("key\n")
    (path := tmp_path / "agent.toml").write_text('listen = "127.0.0.1:0"\nadmin = "0"\nadmin_token = "old"')
    reports = []
    agent = AgentService(configured({}, str(path)), reports.append)
    running = asyncio.create_task(agent.run())
    try:
        await until(lambda: any(report["event"] == "view" for report in reports))
        command = ["members", "--admin", reports[0]["url"]]
        assert await asyncio.to_thread(main, command) == 0
        monkeypatch.delenv(FILE_VARIABLE)
        assert await asyncio.to_thread(main, command) == 1
        monkeypatch.setenv(VARIABLE, "old")
        assert await asyncio.to_thread(main, command) == 1
    finally:
        await agent.leave()
        await running


@pytest.mark.parametrize("host", ["127.0.0.1:7480", "rapid.example.org"])
async def test_a_token_guards_loopback_too_whatever_host_a_proxy_sends(host):
    stub, guard = Stub(), AdminAccess(loopback=True, token=Tokens(["key"]))
    stub.change([member(0)])
    routes = Admin(stub, stub.record, stub.events, guard, placement=dict).application().routes
    async with stub.serving(guard, placement=dict) as where:
        answered = {
            route.path
            for route in routes
            for method in route.methods
            if (await asyncio.to_thread(ask, where, route.path, method, {"Host": host}))[0] != 401
        }
        operator = {"Host": host, "Authorization": "Bearer key"}
        assert (await asyncio.to_thread(ask, where, "/members", "GET", operator))[0] == 200
    assert answered == {"/", "/livez", "/readyz", "/metrics"}


async def test_a_revoked_token_gets_no_further_events(file):
    file.write_text("old")
    stub = Stub()
    stub.change([member(0)])
    async with stub.serving(AdminAccess(loopback=True, token=choose_token(None))) as where:
        with closing(HTTPConnection(where.host, where.port, timeout=WITHIN)) as connection:
            connection.request("GET", "/events", headers={"Authorization": "Bearer old"})
            with await asyncio.to_thread(connection.getresponse) as response:
                assert (await asyncio.to_thread(response.readline)).startswith(b"id:")
                file.write_text("new")
                stub.change([member(1, metadata={"role": "unseen"})])
                assert b"unseen" not in await asyncio.to_thread(response.read)
