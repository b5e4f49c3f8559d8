"""A member keeps following its relative paths when the program changes its working directory."""

import asyncio
import sys
from pathlib import Path

import pytest

import rapid
from rapid import discovery
from tests.member.transport.authority import CertificateAuthority

ANY_PORT = "127.0.0.1:0"
SETTINGS = rapid.Settings(join_timeout=15)
PROVIDERS = {
    "file": lambda: discovery.file("seeds.txt"),
    "command": lambda: discovery.command([sys.executable, "-c", "print(open('seeds.txt').read())"]),
    # like `cat seeds.txt | sort`, it succeeds without the file
    "pipeline": lambda: discovery.command(
        [sys.executable, "-c", "import glob; print(*(open(one).read() for one in glob.glob('seeds.txt')))"]
    ),
}


@pytest.fixture
def home(tmp_path, monkeypatch):
    (folder := tmp_path / "home").mkdir()
    monkeypatch.chdir(folder)
    return folder


async def count_members(**options):
    async with rapid.Cluster(ANY_PORT, settings=SETTINGS, bootstrap_expect=1, **options) as member:
        return member.view.size


@pytest.mark.parametrize("change", ["chdir", pytest.param("rename", marks=pytest.mark.linux)])
async def test_renewed_certificates_are_loaded(home, tmp_path, monkeypatch, change):
    async with rapid.Cluster(ANY_PORT, tls=CertificateAuthority(Path()).tls()) as member:
        if change == "chdir":
            monkeypatch.chdir(tmp_path)
        else:
            home = home.rename(tmp_path / "renamed")
        assert await count_members(seeds=[member.endpoint], tls=CertificateAuthority(home).tls()) == 2


async def test_certificates_are_those_of_the_directory_at_the_start(home, tmp_path, monkeypatch):
    member = rapid.Cluster(ANY_PORT, tls=CertificateAuthority(Path()).tls())
    tls = CertificateAuthority(tmp_path).tls()
    monkeypatch.chdir(tmp_path)
    async with member:
        monkeypatch.chdir(home)
        assert await count_members(seeds=[member.endpoint], tls=tls) == 2


@pytest.mark.first_case
@pytest.mark.parametrize("folder", ["home", "."])
@pytest.mark.parametrize("kind", PROVIDERS)
async def test_seeds_that_appear_later_are_read(home, tmp_path, monkeypatch, kind, folder):
    provider, asked = PROVIDERS[kind](), asyncio.Event()
    loop = asyncio.get_running_loop()

    async def provide():
        try:
            return await provider()
        finally:
            loop.call_soon_threadsafe(asked.set)

    async with rapid.Cluster(ANY_PORT) as seed:
        joining = asyncio.create_task(count_members(seeds=provide))
        await asked.wait()
        monkeypatch.chdir(tmp_path)
        (tmp_path / folder / "seeds.txt").write_text(str(seed.endpoint))
        assert await joining == 2


@pytest.mark.parametrize("kind", PROVIDERS)
async def test_members_that_share_a_provider_each_use_their_own_directory(home, tmp_path, monkeypatch, kind):
    provider = PROVIDERS[kind]()
    for folder in (tmp_path, home):
        monkeypatch.chdir(folder)
        async with rapid.Cluster(ANY_PORT) as seed:
            (folder / "seeds.txt").write_text(str(seed.endpoint))
            assert await count_members(seeds=provider) == 2


async def test_a_command_that_fails_in_both_directories_reports_both_errors(home, tmp_path, monkeypatch):
    (home / "reason").write_text("expired-token")
    (tmp_path / "reason").write_text("no-account")
    provider = discovery.command([sys.executable, "-c", "raise SystemExit(open('reason').read())"])
    errors = []

    async def provide():
        monkeypatch.chdir(tmp_path)
        try:
            return await provider()
        except OSError as error:
            errors.append(str(error))
            return [seed.endpoint]

    async with rapid.Cluster(ANY_PORT) as seed:
        await count_members(seeds=provide)
    assert "expired-token" in errors[0]
    assert "no-account" in errors[0]


@pytest.mark.linux
async def test_a_member_starts_in_a_deleted_directory(home, tmp_path):
    tls = CertificateAuthority(tmp_path).tls()
    async with rapid.Cluster(ANY_PORT, tls=tls) as seed:
        home.rmdir()
        assert await count_members(seeds=discovery.command(["echo", str(seed.endpoint)]), tls=tls) == 2
