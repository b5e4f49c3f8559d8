"""Ansible reads the inventory. An invalid one is refused with the cause, before anything connects."""

import json

import pytest

from rapid._tools.bench.hosts import inventory
from rapid._tools.bench.hosts.inventory import read_inventory
from rapid.errors import RapidError
from tests.support.markers import SLOW

pytest.importorskip("ansible_runner")
HOSTS = {"all": {"hosts": {"n1": None, "n2": None}}}


def read(folder, name, content):
    (folder / name).parent.mkdir(exist_ok=True)
    (folder / name).write_bytes(content if isinstance(content, bytes) else content.encode())
    if content[:2] == "#!":
        (folder / name).chmod(0o755)
    return [login.name for login in read_inventory(folder / name.partition("/")[0])]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("hosts", "[web]\nn1\nn2\n"),
        ("folder/hosts.json", json.dumps(HOSTS, indent="\t")),
        ("hosts.yml", "all:\n  hosts: n[1:2]\n"),
        ("hosts.txt", "\ufeffall:\r\n  hosts:\r\n    n1:\r\n    n2:\r\n"),
        ("hosts.yml", "all:\n hosts:\n  n1: &a {x: 1}\n  n2: {<<: *a, x: 2}\n"),
        ("hosts.toml", "[web.hosts.n1]\n[web.hosts.n2]\n"),
        ("hosts.sh", """#!/bin/sh\necho '{"web": ["n1", "n2"], "_meta": {"hostvars": {}}}'"""),
    ],
    ids=lambda value: value[:12],
)
def test_forms_that_ansible_reads(name, content, tmp_path):
    assert read(tmp_path, name, content) == ["n1", "n2"]


@pytest.mark.parametrize(
    ("name", "content", "cause"),
    [
        pytest.param("hosts.yml", "all:\n hosts:\n  a:\n  a:\n", "duplicate mapping key 'a'", marks=SLOW),
        ("hosts.yml", "all:\n  hosts:\n    one:\n  host:\n    two:\n", r"unexpected key \(host\)"),
        pytest.param("hosts.yml", "", "empty", marks=SLOW),
        pytest.param("hosts.yml", "all:\n  hosts:\n\tone:\n", "(?s)Tabs.*hosts.yml:3", marks=SLOW),
        pytest.param("hosts.yml", "all:\n  hosts:\n    one\n    two\n", "reads this as one name", marks=SLOW),
        pytest.param("hosts.yml", "one ansible_host=192.0.2.1\n", "an INI file ends in .ini", marks=SLOW),
        pytest.param("hosts.yml", "all:\n".encode("utf-16"), "save the file as UTF-8", marks=SLOW),
        pytest.param("hosts", "\ufeffone\n", "byte order mark", marks=SLOW),
        pytest.param("hosts", "\ufeff[web]\none\n", "byte order mark", marks=SLOW),
    ],
    ids=lambda value: repr(value)[:24],
)
def test_an_invalid_inventory_is_refused(name, content, cause, tmp_path):
    with pytest.raises(RapidError, match=cause):
        read(tmp_path, name, content)


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("hosts", "[web]\nn[1:100000] ansible_user=me\n"),
        ("hosts.yml", "all:\n  hosts: n[:1000000000]\n"),
        ("folder/hosts.yml", "all:\n  hosts:\n    10.[0:255].[0:255].[1:254:2]:\n"),
    ],
)
def test_a_range_of_too_many_hosts_is_refused_before_ansible_expands_it(name, content, tmp_path, monkeypatch):
    monkeypatch.delattr(inventory, "run_playbook")
    with pytest.raises(RapidError, match="at most 10,000"):
        read(tmp_path, name, content)


@pytest.mark.slow
def test_the_limit_counts_listed_hosts_but_no_range_in_a_comment_or_a_value(tmp_path, monkeypatch):
    monkeypatch.setattr(inventory, "MAX_HOSTS", 2)
    assert read(tmp_path, "hosts", "#n[1:9]\nn[1:9:8] note=[1:9]\n") == ["n1", "n9"]
    with pytest.raises(RapidError, match="at most 2"):
        read(tmp_path, "hosts", "n1\nn2\nn3\n")


def test_a_missing_file_is_named(tmp_path):
    with pytest.raises(RapidError, match="cannot read the inventory .*: No such file"):
        read_inventory(tmp_path / "hosts.yml")


@pytest.mark.slow
@pytest.mark.parametrize("prefix", ["ansible", "ansible_ssh"])
def test_templates_are_expanded_before_they_reach_ssh(prefix, tmp_path):
    (key := tmp_path / "key").touch()
    values = {"host": "n1.example", "user": "ada", "port": "2222", "private_key_file": str(key)}
    values = {f"{prefix}_{name}": value for name, value in values.items()}
    values |= {f"ansible_ssh_{name}": f"-oSetEnv={name}=1" for name in ("args", "common_args", "extra_args")}
    values["ansible_ssh_executable"] = "/usr/bin/ssh"
    variables = {name: "{{ my_" + name + " }}" for name in values}
    variables |= {f"my_{name}": value for name, value in values.items()}
    variables[f"{prefix}_host_key_checking"] = "{{ 1 < 2 }}"
    variables["ansible_ssh_unused"] = "{{ undefined }}"  # Ansible expands only what it reads
    (file := tmp_path / "hosts.json").write_text(json.dumps({"all": {"hosts": {"n1": variables}}}))
    (login,) = read_inventory(file)
    assert set(values.values()) <= set(login.ssh)
    assert "StrictHostKeyChecking=no" not in login.ssh
