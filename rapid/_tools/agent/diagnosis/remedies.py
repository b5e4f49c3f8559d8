"""Builds the advice of ``rapid status`` that depends on how the members are set up."""

import re
from collections.abc import Sequence

from rapid._member.parsing import is_loopback
from rapid._member.runtime.report_types import Report
from rapid._tools.agent.diagnosis.facts import has_cause, name_some
from rapid.protocol.reasons import Cause

START_TOGETHER = (
    "Without state files, start them within join_timeout (30 s by default) of each other, because each waits"
    " only that long."
)

_URL = r"http://\[?(?P<host>[\w.:%-]+?)\]?:\d+/"
_WORD = r"[\w.:%/\[\]-]+"


def advise_command(members: Sequence[Report], *arguments: str) -> str | None:
    """Return advice to run ``rapid ARGUMENTS`` against one of these members; None without an admin URL."""
    for report in members:
        url = re.fullmatch(_URL, report["admin"] or "")
        # peers choose these texts, and an operator pastes them into a shell
        if url is None or not all(re.fullmatch(_WORD, word) for word in arguments):
            continue
        command = " ".join(f'"{word}"' if "[" in word else word for word in (*arguments, "--admin", url[0]))
        if is_loopback(url["host"]):
            return (
                f"run 'rapid {command}' on the host, or in the container, of {report['endpoint']}, with"
                " its admin token in RAPID_ADMIN_TOKEN; a member without one refuses this"
            )
        return f"run 'rapid {command}' on any host that reaches this URL, with the token in RAPID_ADMIN_TOKEN"
    return None


def advise_new_cluster(survivors: Sequence[Report]) -> str:
    """Return instructions for forming a new cluster from the survivors of a lost one."""
    voters_first = sorted(survivors, key=lambda report: not report["votes"])
    founder = voters_first[0]
    restart = advise_restart(survivors, founder["endpoint"]) + ", bootstrap_expect=1 and no cluster_id"
    if not founder["votes"]:
        restart += f"; let {founder['endpoint']} vote"
    command = advise_command(voters_first, "force-new-cluster")
    force = command or (
        f"call force_new_cluster() in the process of {founder['endpoint']}, as rapid force-new-cluster does"
        " through a mounted rapid.admin.Admin"
    )
    return f"{force}. If you cannot, {restart}"


def advise_restart(members: Sequence[Report], seed: str) -> str:
    """Return instructions for restarting members so that they abandon their cluster and join ``seed``.

    A member that restarted alone, or with its state file, would return to the old cluster.
    """
    has_files = any(report["durable"] for report in members)
    if len(members) == 1:
        delete = ", delete its state file," if has_files else ""
        steps = f"stop {name_some(members)}{delete} and start it"
    else:
        delete = ", delete their state files," if has_files else ""
        steps = f"stop all of {name_some(members)}{delete} and start them"
    return f"{steps} again with {seed} as the only seed"


def advise_lookup(report: Report) -> str:
    """Return advice to prepend to a remedy if the member's seed look-up fails; otherwise an empty string."""
    if not has_cause(report, Cause.LOOKUP):
        return ""
    return "A look-up of its seeds fails, so first check its name servers or its seed provider. "
