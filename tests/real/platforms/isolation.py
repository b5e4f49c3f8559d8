"""Namespaces of Linux, in which tests run apart from the machine or imitate another system."""

import os

# Windows repeats a refused SYN, so a connection to a closed port fails after 2 s. Linux repeats a lost SYN
# each second or two, so these rules drop the resets of each attempt for its first 1.8 s.
DELAY_REFUSALS = """nft -f - <<'END'
table inet slow_refusal {
  set known { type inet_service . inet_service; flags dynamic, timeout; timeout 4s; size 65535; }
  set recent { type inet_service . inet_service; flags dynamic, timeout; timeout 1800ms; size 65535; }
  chain resets {
    tcp sport . tcp dport != @known add @known { tcp sport . tcp dport } add @recent { tcp sport . tcp dport }
    tcp sport . tcp dport @recent drop
  }
  chain output { type filter hook output priority 0; tcp flags == rst|ack tcp sequence 0 jump resets; }
}
END
"""


def unshare(*options):
    """Return the start of a command that runs as root in new namespaces.

    Root gets no user namespace, in which it would lose its access to the files of other users.
    """
    is_root = hasattr(os, "geteuid") and os.geteuid() == 0
    return ["unshare", *["--map-root-user"] * (not is_root), *options]


def isolate(script, arguments):
    """Return the command for a shell script with its own network and mounts, which no process outlives."""
    namespaces = unshare("--net", "--pid", "--mount-proc", "--fork", "--kill-child")
    return ["setpriv", "--pdeathsig=KILL", *namespaces, "sh", "-c", script, "sh", *arguments]
