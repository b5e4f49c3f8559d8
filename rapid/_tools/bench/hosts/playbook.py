"""Runs a playbook through ansible-runner. Ansible itself, which is under the GPL, is a separate process."""

import os
import re
import shutil
import sysconfig
import tempfile
import threading
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from rapid._tools.bench.hosts.remote.workspace import kill_marked
from rapid.errors import MissingExtraError

_PLAYBOOKS = Path(__file__).parent / "playbooks"
_SETTINGS = {
    "ANSIBLE_FORKS": "20",
    "ANSIBLE_PIPELINING": "true",
    "ANSIBLE_NOCOLOR": "true",
    "ANSIBLE_DEPRECATION_WARNINGS": "false",
    "ANSIBLE_DUPLICATE_YAML_DICT_KEY": "warn",
    "ANSIBLE_INVENTORY_ANY_UNPARSED_IS_FAILED": "true",
    "ANSIBLE_INVENTORY_UNPARSED_FAILED": "true",
    "PYTHONWARNINGS": "ignore",
    "LC_ALL": "C.UTF-8",
}


@dataclass(slots=True)
class Outcome:
    """The result or the failure of a playbook's task by host, and Ansible's own messages."""

    results: dict[str, Any] = field(default_factory=dict)
    failures: dict[str, str] = field(default_factory=dict)
    messages: list[str] = field(default_factory=list)

    def record(self, event: dict[str, Any]) -> bool:
        """Take an event of ansible-runner. Return False, so that it is not written to disk."""
        data = event.get("event_data", {})
        if event["event"] == "runner_on_ok":
            self.results[data["host"]] = data["res"]
        elif event["event"] in ("runner_on_failed", "runner_on_unreachable"):
            self.failures[data["host"]] = " ".join(str(data["res"].get("msg", data["res"])).split())
        elif event["event"] in ("verbose", "error", "warning") and event.get("stdout", "").strip():
            self.messages.append(re.sub(r"\x1b\[[\d;]*m", "", event["stdout"]).strip())
        return False


def require_ansible() -> str:
    """Return a search path that has Ansible's commands. Raises MissingExtraError if Ansible is missing."""
    path = os.pathsep.join((sysconfig.get_path("scripts"), os.environ.get("PATH", os.defpath)))
    try:
        import ansible_runner  # noqa: F401 - only its presence matters
    except ModuleNotFoundError as missing:
        raise MissingExtraError("--inventory", "bench", missing.name) from missing
    if shutil.which("ansible-playbook", path=path) is None:
        raise MissingExtraError("--inventory", "bench", "ansible-core")
    return path


def _choose_plugins(inventory: Path) -> dict[str, str]:
    """Return the settings with which Ansible picks a parser. A directory has Ansible's defaults."""
    if inventory.is_dir():
        return {}
    # where the name tells the format, one parser only: the INI parser accepts some broken YAML
    yaml = (".yml", ".yaml", ".json")
    plugins = {".ini": "ini", ".toml": "toml", **dict.fromkeys(yaml, "auto,yaml")}
    return {
        "ANSIBLE_INVENTORY_ENABLED": plugins.get(inventory.suffix.lower(), "script,yaml,ini"),
        "ANSIBLE_YAML_FILENAME_EXT": ",".join({*yaml, inventory.suffix or ".yml"}),
    }


def run_playbook(name: str, inventory: Path, variables: Mapping[str, object]) -> Outcome:
    """Run a playbook of this package. At KeyboardInterrupt, Ansible has ended before this returns."""
    path = require_ansible()
    import ansible_runner

    outcome, cancelled = Outcome(), threading.Event()
    with tempfile.TemporaryDirectory(prefix="rapid-") as scratch, ThreadPoolExecutor(1) as thread:
        settings = {
            **_SETTINGS,
            "PATH": path,
            # unless it is set, ansible-runner turns the check of host keys off
            "ANSIBLE_HOST_KEY_CHECKING": os.environ.get("ANSIBLE_HOST_KEY_CHECKING", "true"),
            "ANSIBLE_HOME": scratch,
            "ANSIBLE_SSH_CONTROL_PATH_DIR": scratch,
            "TMPDIR": scratch,  # a cancelled Ansible leaves the folder of its socket behind
            **_choose_plugins(inventory),
        }
        running = thread.submit(
            ansible_runner.run,
            private_data_dir=scratch,
            playbook=str(_PLAYBOOKS / f"{name}.yml"),
            inventory=[str(inventory.absolute())],
            # relative paths in the inventory and ansible.cfg work as they do for the user's own commands
            host_cwd=os.getcwd(),
            envvars=settings,
            extravars=dict(variables),
            settings={"pexpect_timeout": 0.1},
            event_handler=outcome.record,
            cancel_callback=cancelled.is_set,
            quiet=True,
        )
        try:
            running.result()
        finally:
            cancelled.set()
            thread.shutdown()
            # Ansible's workers have sessions of their own, which a cancellation does not reach
            kill_marked("environ", f"ANSIBLE_HOME={scratch}")
    return outcome
