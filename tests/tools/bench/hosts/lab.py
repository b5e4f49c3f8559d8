"""Six hosts and a controller in network namespaces. Each host runs Debian's OpenSSH server.

A host has its own processes, accounts, home directory, /tmp and /var/tmp, and cannot see the checkout. Keys
and known hosts are created for the lab. The machine's own SSH configuration is neither read nor changed.
"""

import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

import yaml

from rapid._tools.bench.checkout import ROOT
from rapid._tools.bench.network import NamespaceHost, Network
from tests.support import waiting
from tests.tools.bench.fakes import RUN

HOSTS = 6
PYTHON = Path(sys.executable).resolve()
"""The hosts' interpreter. Each of their accounts must be able to run it."""
SMALL_DISK = "/run/small"
"""A file system of 200 MB on each host."""
_ACCOUNTS = """\
root:*:0:0::/run/own/home:/bin/sh
guest:*:2000:2000::/run/own/home:/bin/sh
sshd:*:2001:65534::/run/sshd:/usr/sbin/nologin
"""
_BOOT = """
set -e
mount -t tmpfs tmpfs /run
mkdir -m 755 /run/sshd /run/own /run/openssh {small}
mount -t tmpfs -o size=200m tmpfs {small}
mount --bind {own} /run/own
mount --bind {openssh} /run/openssh
mount -t tmpfs tmpfs {checkout}
mount --bind /run/own/passwd /etc/passwd
mount --bind /run/own/shadow /etc/shadow
mount --bind /run/own/var /var/tmp
mount --bind /run/own/tmp /tmp
cd /
exec env -i LD_LIBRARY_PATH="$(echo /run/openssh/usr/lib/*-linux-*)" \
    /run/openssh/usr/sbin/sshd -D -E /run/own/sshd.log -f /run/own/sshd_config
"""
_CONFIGURATION = """
HostKey /run/own/host_key
AuthorizedKeysFile /run/own/authorized_keys
PidFile none
UsePAM no
StrictModes no
PasswordAuthentication no
KbdInteractiveAuthentication no
Subsystem sftp internal-sftp
SetEnv PATH={python}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
# OpenSSH 9.8 and 10 split the server into more programs, and penalize failed logins
{newer}
"""
_SKEW = """
import pathlib, time
time.time = lambda: time.time_ns() / 1e9 + float(pathlib.Path("/run/own/offset").read_text())
"""


wait_until = partial(waiting.wait_until, within=90, every=0.05)


def create_key(file: Path) -> str:
    """Create a key pair, and return the public key."""
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "lab", "-f", file], check=True)
    return file.with_suffix(".pub").read_text()


class Server:
    """One host. Its SSH server is its first process, so killing that kills all the others."""

    def __init__(
        self, name: str, host: NamespaceHost, directory: Path, openssh: Path, authorized: str
    ) -> None:
        self.name, self.host, self.directory = name, host, directory
        self._openssh = openssh
        self._process: subprocess.Popen[bytes] | None = None
        for folder in ("home", "tmp", "var"):
            (directory / folder).mkdir(parents=True)
            (directory / folder).chmod(0o1777)
        self.public_key = create_key(directory / "host_key")
        (directory / "authorized_keys").write_text(authorized)
        (directory / "passwd").write_text(_ACCOUNTS)
        (directory / "shadow").write_text("root:*:::::::\nguest:*:::::::\n")
        programs = {"sshd-session": "SshdSessionPath", "sshd-auth": "SshdAuthPath"}
        newer = [
            f"{option} /run/openssh/usr/lib/openssh/{program}"
            for program, option in programs.items()
            if (openssh / "usr/lib/openssh" / program).exists()
        ]
        newer += ["PerSourcePenalties no"] if newer else []
        (directory / "sshd_config").write_text(
            _CONFIGURATION.format(newer="\n".join(newer), python=PYTHON.parent)
        )

    def boot(self) -> None:
        if self._process is not None:
            return
        paths = {"own": self.directory, "openssh": self._openssh, "checkout": ROOT}
        script = _BOOT.format(
            small=SMALL_DISK, **{key: shlex.quote(str(path)) for key, path in paths.items()}
        )
        isolate = ("unshare", "--mount", "--pid", "--mount-proc", "--kill-child")
        command = self.host.command("setpriv", "--pdeathsig", "KILL", *isolate, "sh", "-c", script)
        self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True)
        wait_until(self._listens, f"{self.name} does not listen; see {self.directory}/sshd.log", within=20)

    def power_off(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None
            wait_until(lambda: not self.processes(), f"{self.name} still has processes")

    def path(self, inside: str) -> Path:
        """Return the path by which this process reaches a file of the host."""
        assert self._process is not None
        return Path(f"/proc/{self._process.pid}/root{inside}")

    def skew_clock(self, seconds: float) -> dict[str, object]:
        """Return the variables for a Python whose ``time.time()`` is off, and that has no venv and no pip.

        Linux has one wall clock for all namespaces. Calling this again moves the clock of running programs.
        """
        (self.directory / "offset.new").write_text(str(seconds))
        (self.directory / "offset.new").rename(self.directory / "offset")
        prefix, standard = self.directory / "python", Path(os.__file__).resolve().parent
        if not prefix.exists():
            (prefix / "bin").mkdir(parents=True)
            shutil.copy(PYTHON, prefix / "bin/python3")
            unwanted = ("venv", "ensurepip", "site-packages", "sitecustomize*", "test", "config-*")
            library = prefix / "lib" / standard.name
            shutil.copytree(standard, library, ignore=shutil.ignore_patterns(*unwanted))
            for shared in standard.parent.glob("*.so*"):  # a relocatable build finds them beside itself
                (prefix / "lib" / shared.name).symlink_to(shared)
            (library / "sitecustomize.py").write_text(_SKEW)
        return {"ansible_python_interpreter": "/run/own/python/bin/python3"}

    def processes(self) -> dict[int, str]:
        return processes_in(self.host)

    def members(self) -> dict[int, str]:
        return {pid: command for pid, command in self.processes().items() if " --listen " in command}

    def rules(self) -> str:
        return subprocess.check_output(self.host.command("nft", "list", "ruleset"), text=True)

    def traces(self) -> list[str]:
        """Return all processes, files and packet filters that a benchmark has left."""
        folders = [self.directory / name for name in ("home", "tmp", "var")]
        folders += [self.path(SMALL_DISK)] if self._process else []
        files = [str(file) for folder in folders for file in folder.iterdir()]
        own = ("unshare ", "sshd: /run/openssh")
        processes = [command for command in self.processes().values() if not command.startswith(own)]
        return [*files, *processes, *self.rules().splitlines()]

    def _listens(self) -> bool:
        assert self._process is not None
        assert self._process.poll() is None, f"{self.name} has ended; see {self.directory}/sshd.log"
        with self.host.entered(), socket.socket() as probe:
            return probe.connect_ex((self.host.address, 22)) == 0


def processes_in(host: NamespaceHost) -> dict[int, str]:
    """Return the command line of each process in a network namespace."""
    wanted, found = os.readlink(host.path), {}
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if os.readlink(process / "ns/net") == wanted:
                found[int(process.name)] = (process / "cmdline").read_text().replace("\0", " ")
    return found


class Benchmark:
    """A running ``rapid bench run``, whose files are in ``directory``."""

    def __init__(self, command: list[str], directory: Path, scratch: Path) -> None:
        self.db = directory / "bench.sqlite"
        self.directory = directory
        self._output = directory / "output"
        self._own = home, _ = directory / "home", scratch
        for folder in self._own:
            folder.mkdir(parents=True, exist_ok=True)
        variables = {"PATH": os.environ["PATH"], "HOME": str(home), "TMPDIR": str(scratch)}
        with self._output.open("w") as output:
            self.process = subprocess.Popen(
                command, cwd=directory, env=variables, stdout=output, stderr=output, start_new_session=True
            )

    @property
    def output(self) -> str:
        return self._output.read_text()

    def wait_for(self, text: str) -> None:
        wait_until(lambda: text in self.output or self.process.poll() is not None, text, within=240)
        assert text in self.output, self.output

    def interrupt(self) -> None:
        """Press Ctrl-C, which a terminal sends to the whole process group."""
        os.killpg(self.process.pid, signal.SIGINT)

    def finish(self, status: int = 0) -> str:
        assert self.process.wait() == status, self.output
        assert "Traceback" not in self.output, self.output
        if status >= 0:
            left = [file for folder in self._own for file in folder.iterdir()]
            assert not left, left
        return self.output


class Lab:
    def __init__(self, network: Network, directory: Path, openssh: Path) -> None:
        self.network, self.directory, self.openssh = network, directory, openssh
        *hosts, self.controller = network.hosts
        authorized = create_key(directory / "key")
        self.servers = [
            Server(f"host{number}", host, directory / f"host{number}", openssh, authorized)
            for number, host in enumerate(hosts, start=1)
        ]
        known = "".join(f"{server.host.address} {server.public_key}" for server in self.servers)
        (directory / "known_hosts").write_text(known)
        self.benchmarks: list[Benchmark] = []

    def inventory(self, count: int = HOSTS, **changes: dict[str, object]) -> str:
        """Return an inventory of the first hosts, with further variables for some."""
        options = (
            "IdentitiesOnly=yes",
            "IdentityAgent=none",
            f"UserKnownHostsFile={self.directory}/known_hosts",
        )
        common = {
            "ansible_user": "root",
            "ansible_ssh_private_key_file": str(self.directory / "key"),
            "ansible_ssh_common_args": "-F /dev/null " + " ".join(f"-o {option}" for option in options),
        }
        hosts = {server.name: {"ansible_host": server.host.address} for server in self.servers[:count]}
        for name, variables in changes.items():
            hosts[name] = hosts.get(name, {}) | variables
        return yaml.safe_dump({"all": {"hosts": hosts, "vars": common}}, sort_keys=False)

    def start(self, arguments: str, directory: Path, inventory: str | None) -> Benchmark:
        """Start a benchmark on the controller. Without an inventory, the members run there as well."""
        command = [*RUN, *arguments.split()]
        if inventory is not None:
            directory.mkdir(exist_ok=True)
            (directory / "hosts.yml").write_text(inventory)
            command += ["--inventory", "hosts.yml"]
        # a short path: at some lengths of TMPDIR, Python 3.15.1 gives Ansible's socket too long a name
        scratch = self.directory / f"tmp{len(self.benchmarks)}"
        self.benchmarks.append(Benchmark(self.controller.command(*command), directory, scratch))
        return self.benchmarks[-1]

    def traces(self) -> list[str]:
        return [*processes_in(self.controller).values(), *(t for each in self.servers for t in each.traces())]

    def assert_clean(self, seconds: float = 5) -> None:
        with suppress(AssertionError):
            wait_until(lambda: not self.traces(), within=seconds)
        assert not (left := self.traces()), "left behind:\n" + "\n".join(left)

    def stop_benchmarks(self) -> None:
        while self.benchmarks:
            process = self.benchmarks.pop().process
            process.kill()
            process.wait()

    @contextmanager
    def delayed(self, seconds: float) -> Iterator[None]:
        """Delay each packet between any two machines, in each direction."""
        links = [host.link for host in self.network.hosts]
        script = str(Path(__file__).with_name("delay_line.py"))
        command = self.network.router.command(sys.executable, "-P", script, str(seconds), *links)
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as line:
            assert line.stdout.readline() == b"ready\n"
            yield


@contextmanager
def open_lab(directory: Path, openssh: Path) -> Iterator[Lab]:
    with Network(HOSTS + 1) as network, ExitStack() as stack:
        lab = Lab(network, directory, openssh)
        for server in lab.servers:
            stack.callback(server.power_off)
            server.boot()
        stack.callback(lab.stop_benchmarks)
        yield lab
