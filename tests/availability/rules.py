"""The rules that failure detection adds to the paper: how to switch each off, and the story that needs it."""

from __future__ import annotations

from typing import NamedTuple


class Rule(NamedTuple):
    """Without the rule, ``text`` in the ``function`` reads ``without``, and the story's figure gets worse."""

    name: str
    function: str
    text: str
    without: str
    story: str
    figure: str = "stayed"
    seeds: int = 10


MONITOR = "detection.monitor:Monitor."
DELAYS = "detection.delays:Delays."
LINKS = "detection.link_quality:LinkQuality."
DETECTOR = "detection.cut_detector:CutDetector."
EPOCH = "protocol.epoch.epoch:Epoch."
REVIEW = "protocol.epoch.reinforcement:Reinforcement."
TREE = "protocol.epoch.convergecast:Convergecast."
KILLED, SILENT = "5 of 50 starved members are killed", "5 of 50 starved members lose power"
THIRD, FOURFOLD = "15 of 50 starved members are killed", "5 of 50 are killed, at a fourfold overload"
NOISE = "5 healthy, at 30 % TCP loss"

PROBES = [
    Rule(
        "An unanswered probe is resent.",
        MONITOR + "_advance",
        "not edge.acked and",
        "False and",
        "5 lose 10 % of all messages",
        "messages",
    ),
    Rule(
        "Reliable subjects get half the probes.",
        MONITOR + "_succeed",
        "every = 2",
        "every = 1",
        "10 are idle",
        "messages",
    ),
    Rule(
        "A reliable subject's first miss is retried at once.",
        MONITOR + "_fail",
        "elif stable",
        "elif False",
        "a silent host among 5, with probe_interval=5",
    ),
    Rule(
        "A refusal is retried soon.",
        MONITOR + "_fail",
        "if refused and not is_reportable",
        "if False",
        "killed/quiet/5",
    ),
    Rule(
        "A broken stream causes a probe.",
        MONITOR + "on_broken",
        "edge.faulty",
        "True",
        "a kill breaks streams without a refusal",
        seeds=4,
    ),
    Rule(
        "A new subject may miss three probes.",
        MONITOR + "_fail",
        "refused or not edge.misses_allowed",
        "True",
        "a joiner among 5 stalls for 5 s",
        "evictions",
    ),
    Rule(
        "Probes of a faulty subject back off.",
        MONITOR + "_fail",
        "backoff(1, repeats, LONGEST_PAUSE)",
        "1",
        "3 voters of 40 stall",
        "messages",
        3,
    ),
    Rule(
        "A late refusal counts for several.",
        DELAYS + "count_failures",
        "refused and not edge.faulty",
        "False",
        "killed/stalls/5",
    ),
    Rule(
        "A late miss counts for several.",
        DELAYS + "count_failures",
        "elif not refused",
        "elif False",
        "silent/stalls/5",
    ),
]
OVERLOAD = [
    Rule("Lag lengthens timeouts.", DELAYS + "answer_timeout", "TIMEOUT_PER_LAG", "0", KILLED, seeds=4),
    Rule(
        "Lag skips probes.", MONITOR + "_succeed", "self._delays.skipped_probes(now)", "0", SILENT, "messages"
    ),
    Rule(
        "Late answers count as lag.",
        DELAYS + "_set_late",
        "if late or self._lateness",
        "if False",
        "10 are on a slow network",
        "messages",
    ),
    Rule(
        "Late answers of a minority are not lag.",
        DELAYS + "_set_late",
        "// 2, minority)",
        "// 2, 0)",
        "3 of 7 are 1 s slow",
    ),
    Rule(
        "Probes wait during a view change.",
        MONITOR + "_advance",
        "(edge, deferrals, now)",
        "(edge, 0, now)",
        "10 of 100 are killed, on two cores",
        "messages",
    ),
    Rule(
        "Under lag, probes also wait after a view change.",
        MONITOR + "configure",
        "if after_failure",
        "if False",
        "10 of 100 are killed, on two cores",
        "messages",
    ),
    Rule(
        "Under lag, a refusing subject is probed rarely.",
        MONITOR + "_fail",
        "SKIPPED_PER_REFUSAL",
        "0",
        "10 of 100 starved members are killed, with 5 voters",
        "messages",
        6,
    ),
    Rule(
        "First probes wait after a bulk join.",
        "detection.slow_start:estimate_spread",
        "joined - BULK_JOIN",
        "0",
        FOURFOLD,
        seeds=4,
    ),
    Rule(
        "Connections then open one at a time.",
        MONITOR + "configure",
        "joined > slow_start.SLOW_START",
        "False",
        "a kill soon after a bootstrap of 150",
        seeds=4,
    ),
    Rule(
        "Late answers can be queueing.",
        DELAYS + "_set_late",
        "if is_queued",
        "if False",
        "killed/starved/10/leases",
        seeds=6,
    ),
    Rule(
        "Queueing is assumed only if timers are late too.",
        DELAYS + "_may_queue",
        "now <= self._busy_at + 2 * self._longest",
        "True",
        "silent/spike/10",
    ),
    Rule(
        "A few late timers justify only a short pause.",
        DELAYS + "probe_pause",
        "PAUSE_PER_TIMER_DELAY * usual",
        "inf",
        "silent/jitter/5",
    ),
    Rule("Queueing pauses probes.", DELAYS + "probe_pause", "PAUSE_PER_QUEUEING", "0", SILENT, "messages"),
    Rule(
        "Queueing lengthens timeouts.",
        DELAYS + "answer_timeout",
        " + self.queueing",
        "",
        "one-way/starved/10/leases",
        "evictions",
        14,
    ),
    Rule(
        "Queued probes are not resent.",
        DELAYS + "may_resend",
        "return not",
        "return True or",
        FOURFOLD,
        seeds=4,
    ),
    Rule(
        "A busy member takes a first miss for queueing.",
        DELAYS + "on_failure",
        "if is_first",
        "if False",
        KILLED,
    ),
    Rule("Drained queues are remembered.", DELAYS + "_recall_queueing", "self._peak,", "0.0,", SILENT),
    Rule("Lag puts off the fallbacks.", DELAYS + "patience", "if self._is_large", "if False", SILENT),
    Rule(
        "Lag slows gossip.",
        DELAYS + "gossip_pause",
        "return min(",
        "return 0.0 and min(",
        "killed/starved/10",
    ),
    Rule(
        "A slow quorum gets more time.",
        "protocol.epoch.quorum_check:QuorumCheck._update",
        "self._is_slow(now, expires)",
        "False",
        THIRD,
        "alarms",
    ),
]
NETWORK = [
    Rule(
        "Noise excuses a subject.",
        LINKS + "measure_noise",
        "sum(troubles) / len(ordinary)",
        "0.0",
        NOISE,
        "evictions",
        40,
    ),
    Rule(
        "A few late answers do not count as noise.",
        LINKS + "measure_noise",
        "len(troubles) < len(ordinary) // 4 or sum(troubles) < LEAST_NOISE",
        "not troubles",
        "some observers lose a member, at 1 % loss",
        seeds=20,
    ),
    Rule(
        "The misses of a faulty group do not count as noise.",
        LINKS + "_find_ordinary",
        "others[:rest]",
        "others",
        "3 of 7 are 1 s slow",
    ),
    Rule(
        "The late answers of a slow group do not count as noise.",
        LINKS + "_find_ordinary",
        "2 * sum(",
        "0 * sum(",
        "3 of 7 are 1 s slow, at 1 % message loss",
        seeds=20,
    ),
    Rule(
        "The noise must be recent.",
        LINKS + "measure_noise",
        "self._find_onset(besides, now, reported_at)",
        "-inf",
        "silent/spike/10",
    ),
    Rule(
        "It takes ten answers to end a noise.",
        LINKS + "_lasts",
        "< PROOF",
        "< 0",
        "3 healthy, at 30 % TCP loss",
        "evictions",
        40,
    ),
    Rule("An excuse is limited.", LINKS + "excuses", " or now >= limit", "", "silent/loss/5"),
    Rule(
        "Observers object to reports.",
        EPOCH + "_objects",
        "self._links.excuses(subject, now, since)",
        "False",
        NOISE,
        "evictions",
        40,
    ),
    Rule(
        "In noise, a verdict takes more reviews.",
        REVIEW + "_review",
        "= UNOPPOSED_IN_NOISE",
        "= UNOPPOSED",
        "one-way/loss/50",
        "evictions",
        2,
    ),
    Rule(
        "In noise, refusals need no verdict.",
        REVIEW + "on_refusal",
        "self._refused_at = now",
        "pass",
        "killed/loss/10",
    ),
    Rule(
        "An outage is followed by a grace period.",
        LINKS + "may_be_stalled",
        "now >= self._recovery_ends",
        "True",
        "the network of 3 fails for a while",
        "evictions",
        40,
    ),
    Rule(
        "Proposals wait for the grace period.",
        "protocol.epoch.proposer:Proposer.choose",
        "self._removes_stalled(cut, now)",
        "False",
        "the network of 3 fails for a while",
        "evictions",
        40,
    ),
    Rule(
        "Voters hold a pre-vote.",
        "protocol.epoch.pre_vote:PreVote._begin",
        "if not self.waits",
        "if False",
        "even split of 10",
        "evictions",
        20,
    ),
    Rule(
        "Reports of half the voters show a split.",
        "protocol.epoch.pre_vote:PreVote.detect_split",
        "if self._was_split or",
        "if True or",
        "short even split of 22",
        "evictions",
    ),
]
CUTS = [
    Rule(
        "A failure needs two reporters.",
        DETECTOR + "has_multiple_reporters",
        "reporters == len(reports.observers)",
        "True",
        "one link among 3 is broken",
        "evictions",
        20,
    ),
    Rule(
        "A reported observer counts for less.",
        DETECTOR + "is_actionable",
        "self._has_trusted_quota(reports)",
        "True",
        "a rack of 4 in 20 receives nothing",
        "evictions",
    ),
    Rule(
        "A doomed reporter blocks nothing.",
        DETECTOR + "_is_blocked",
        "self._removable",
        "()",
        "one-way/quiet/5",
    ),
    Rule(
        "Unconfirmed reports are suppressed.",
        DETECTOR + "_amend",
        "reports.suppressed",
        "False",
        "a kill among 5 beside a broken link",
    ),
    Rule(
        "An unstable subject expires.",
        DETECTOR + "_amend",
        "if reports.expired",
        "if False",
        "two observers of a dead host die with all of theirs",
        seeds=3,
    ),
    Rule(
        "Reports are withdrawn.",
        EPOCH + "_review",
        "if not is_proposed",
        "if False",
        "three links among 5 break in turn",
        "evictions",
    ),
    Rule(
        "Reports outlast routine views.",
        "protocol.transitions:install",
        "cut.is_routine",
        "False",
        "some observers lose a member, beside updates",
        seeds=4,
    ),
    Rule(
        "Voters sweep.", EPOCH + "_advance_sweep", "in silent", "in ()", "14 of 20 lose power, with 3 voters"
    ),
    Rule(
        "Alerts and votes take a tree.",
        EPOCH + "__init__",
        "if configuration.all_vote and not",
        "if False and",
        KILLED,
    ),
    Rule(
        "The tree's root waits for more alerts.",
        TREE + "delay_proposal",
        "until if until > now else inf",
        "inf",
        "10 of 100 are killed, on two cores",
        "messages",
    ),
    Rule(
        "Entries take a detour.",
        TREE + "_send_detour",
        "if others and",
        "if False and",
        "streams to the root fail",
        seeds=4,
    ),
    Rule(
        "The root asks for missing reports.",
        TREE + "_ask_observers",
        "[observer]",
        "[]",
        "half of the observers miss a kill",
        seeds=4,
    ),
    Rule(
        "Only the root and its observers time out.",
        TREE + "_may_give_up",
        "now >= self._latest",
        "True",
        "one of 40 is impatient",
        "messages",
        4,
    ),
    Rule(
        "Gossip avoids reported members.",
        EPOCH + "alert",
        "self.gossip.avoid(subject.endpoint)",
        "pass",
        THIRD,
        "alarms",
    ),
    Rule(
        "A single killed process is reported without batching.",
        EPOCH + "alert",
        "= is_alone and",
        "= False and",
        "killed/quiet/5",
    ),
    Rule(
        "A classic round starts early.",
        "protocol.epoch.agreement:Agreement.skip_lost_fast_round",
        "if lost",
        "if False",
        "killed/quiet/3",
    ),
]
RULES = [*PROBES, *OVERLOAD, *NETWORK, *CUTS]
