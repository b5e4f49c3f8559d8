"""Reads an Ansible inventory into the commands that log in to its hosts."""

import codecs
import ipaddress
import math
import re
import shlex
import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from rapid._member.parsing import decode
from rapid._tools.bench.deployment import HostError
from rapid._tools.bench.hosts.playbook import require_ansible, run_playbook
from rapid.errors import RapidError

SSH_OPTIONS = (
    *("-o", "BatchMode=yes", "-o", "ConnectTimeout=10"),
    *("-o", "ServerAliveInterval=5", "-o", "ServerAliveCountMax=6"),
    # a shared connection would outlive the benchmark
    *("-o", "ControlMaster=no", "-o", "ControlPath=none"),
)
"""They precede the user's options, and ssh uses the first value of each."""
MAX_HOSTS = 10_000
_TOO_MANY = "too many hosts"
_VARIABLES = ("rapid_address", "rapid_directory")


@dataclass(frozen=True, slots=True)
class Login:
    """How to start a worker on a host.

    Attributes:
        ssh: The command that runs its next argument on the host. Empty for a local connection.
        ssh_args: The value of ``ansible_ssh_args`` for Ansible's own connections.
        become: The prefix of a command that runs as root, if the inventory asks for that.
        address: The members' IP address, or empty to detect it.
        directory: The parent of the benchmark's directory.
    """

    name: str
    ssh: tuple[str, ...]
    ssh_args: str
    become: tuple[str, ...]
    python: str
    address: str
    directory: str


def read_inventory(file: Path) -> list[Login]:
    """Return the hosts in the inventory's order, without connecting. Raises RapidError if it is invalid."""
    require_ansible()
    try:
        file.stat()
        largest = _find_largest_range(file)
    except OSError as problem:
        raise RapidError(f"cannot read the inventory {file}: {problem.strerror}") from problem
    too_many = RapidError(f"the inventory {file} has {_TOO_MANY}: expected at most {MAX_HOSTS:,}")
    if largest > MAX_HOSTS:
        raise too_many
    outcome = run_playbook("resolve", file, {"max_hosts": MAX_HOSTS, "too_many": _TOO_MANY})
    if _TOO_MANY in outcome.failures.values():
        raise too_many
    if _is_invalid("\n".join(outcome.messages)):
        raise RapidError("\n  ".join([f"invalid inventory {file}", *_explain(file, outcome.messages)]))
    if outcome.failures:
        raise HostError("\n".join(f"host {name}: {cause}" for name, cause in outcome.failures.items()))
    if not outcome.results:
        raise RapidError("\n  ".join([f"the inventory {file} has no hosts", *outcome.messages]))
    for message in outcome.messages:
        print(f"rapid bench: Ansible: {message}", file=sys.stderr)
    found = sorted(outcome.results.items(), key=lambda item: int(item[1]["msg"]["position"]))
    logins = []
    for name, result in found:
        try:
            logins.append(_login(name, result["msg"]))
        except ValueError as problem:
            raise HostError(f"host {name}: {problem}") from problem
    return logins


def _find_largest_range(inventory: Path) -> int:
    """Return the most hosts that one name such as ``n[1:50]`` stands for. Ansible would create them all."""
    largest = 0
    for file in inventory.iterdir() if inventory.is_dir() else [inventory]:
        with suppress(OSError):  # Ansible reports it
            text = file.read_text("latin-1") if file.is_file() else ""
            for name in re.findall(r"(?m)^[ \t]*(?:hosts: +)?([^\s#;={]+)", text):
                ranges = re.findall(r"\[(\d{0,99}):(\d{1,99})(?::0*([1-9]\d{0,99}))?\]", name)
                sizes = ((int(end) - int(start or 0)) // int(step or 1) + 1 for start, end, step in ranges)
                largest = max(largest, math.prod(sizes))
    return largest


def _is_invalid(messages: str) -> bool:
    """Return whether Ansible failed or dropped a section or a repeated name, of which it only warns."""
    if re.search(r"\[ERROR\]|\[WARNING\]: Skipping (unexpected key|key|')", messages):
        return True
    files = re.findall(r"duplicate mapping key.*\s+Origin: (.*):\d+:\d+", messages)
    # Ansible gives the same warning for a key that overrides one from a YAML merge
    return any(not re.search("/(group|host)_vars/", f) and b"<<" not in Path(f).read_bytes() for f in files)


def _explain(file: Path, messages: list[str]) -> list[str]:
    """Return Ansible's messages without repetitions, after the causes that it does not name."""
    causes = []
    with suppress(OSError):
        try:
            decode(data := file.read_bytes())
        except ValueError as problem:
            causes.append(str(problem))
        if data.startswith(codecs.BOM_UTF8):
            causes.append("the file begins with a byte order mark, which Ansible does not read in INI files")
    if file.suffix in (".yml", ".yaml") and any("should be a dictionary" in line for line in messages):
        causes.append("expected groups such as 'all:'; an INI file ends in .ini, or has no extension")
    noise = r"no root 'plugin' key|<inventory plugin|<<< caused by|^Failed to parse inventory with"
    lines = (re.sub(r"^\[WARNING\]: (Failed .* plugin: )?", "", line) for line in messages)
    return [*causes, *dict.fromkeys(line for line in lines if not re.search(noise, line))]


def _login(name: str, found: dict[str, Any]) -> Login:
    connection = str(found["connection"]).removeprefix("ansible.builtin.")
    if connection not in ("ssh", "smart", "local"):
        raise ValueError(f"ansible_connection is {connection!r}: expected ssh or local")
    if found["has_password"]:
        raise ValueError("logging in with a password is not supported: use a key or an SSH agent")
    if unknown := set(found["own_variables"]) - {*_VARIABLES, "rapid_ssh_options"}:
        raise ValueError(f"unknown variable {min(unknown)}: expected {' or '.join(_VARIABLES)}")
    address = str(found["address"] or "")
    if address and not is_ipv4(address):
        raise ValueError(f"rapid_address is {address!r}: expected an IPv4 address")
    is_local, python = connection == "local", str(found["python"])
    if python.startswith("auto"):
        python = sys.executable if is_local else "python3"
    options = found["options"]
    if "\ufeff" in name:
        raise ValueError("the name begins with a byte order mark: save the inventory as UTF-8 without one")
    if not is_local and re.search(r"[\s,;]", str(options["host"])):
        raise ValueError("Ansible reads this as one name: give each host its own line, in YAML as 'NAME:'")
    return Login(
        name=name,
        ssh=() if is_local else _ssh_command(options),
        ssh_args=f"{shlex.join(SSH_OPTIONS)} {options['ssh_args'] or ''}",
        become=("sudo", "-n", "--preserve-env=SSH_CONNECTION") if found["become"] else (),
        python=python,
        address=address,
        directory=str(found["directory"]),
    )


def _ssh_command(options: dict[str, Any]) -> tuple[str, ...]:
    """Return the command that Ansible's connection plugin would use, without a terminal."""
    command = [options["ssh_executable"], "-T", *SSH_OPTIONS, *shlex.split(options["ssh_args"] or "")]
    if not options["host_key_checking"]:
        command += ["-o", "StrictHostKeyChecking=no"]
    for flag, name in (("-p", "port"), ("-l", "remote_user"), ("-i", "private_key_file")):
        if options[name]:
            command += [flag, str(options[name])]
    if (key := options["private_key_file"]) and not Path(key).expanduser().is_file():
        raise ValueError(f"ansible_ssh_private_key_file is {key}, which does not exist")
    for name in ("ssh_common_args", "ssh_extra_args"):
        command += shlex.split(options[name] or "")
    return (*command, "--", str(options["host"]))


def is_ipv4(text: str) -> bool:
    """Return whether the text is the IPv4 address of one host."""
    try:
        return not ipaddress.IPv4Address(text).is_unspecified
    except ValueError:
        return False
