"""Judges the locks, the messages and the WebSockets in the log of ``serving_worker.py``."""

from collections import Counter, defaultdict
from math import inf

PAIRS = (("old", "new"), ("new", "old"), ("new", "new"))
MOVED = (1012, 504)
"""How a WebSocket ends when its shard moves, after the handshake and during it."""


def find_problems(entries):
    """Return the broken promises in entries that are ordered by time."""
    judges = (_judge_locks, _judge_order, _judge_delivery, _judge_alarms, _judge_calls, _judge_websockets)
    return [problem for judge in judges for problem in judge(entries)]


def _judge_locks(entries):
    """A lock has one holder, and each grant has a greater token."""
    holders, tokens = defaultdict(set), defaultdict(str)
    for entry in entries:
        process, item = entry.get("process"), entry.get("item")
        if entry["kind"] == "released":
            holders[item].discard(process)
        elif entry["kind"] == "acquired":
            yield from (f"{process} got the lock {item} beside {other}" for other in sorted(holders[item]))
            if entry["token"] <= tokens[item]:
                yield f"{process} got the lock {item} with a token that did not grow"
            holders[item].add(process)
            tokens[item] = entry["token"]


def _judge_order(entries):
    """Messages arrive once and in order, and ``missed`` is called within each gap."""
    names, warnings, newest = _name_pids(entries), Counter(), {}
    for entry in entries:
        listener = entry.get("process")
        warnings[listener] += entry["kind"] == "missed"
        if entry["kind"] == "heard":
            sender, number = names[entry["sender"]], entry["number"]
            before, warned = newest.get((sender, listener), (number - 1, 0))
            if number <= before or (number > before + 1 and warnings[listener] == warned):
                yield f"{listener} heard message {number} of {sender} after message {before}"
            newest[sender, listener] = number, warnings[listener]


def _judge_delivery(entries):
    """A listener gets the first message since it listens and a sender's last one, or else a ``missed``."""
    names, heard, published = _name_pids(entries), defaultdict(list), defaultdict(list)
    for entry in _of_kind(entries, "heard"):
        heard[names[entry["sender"]], entry["process"]].append(entry)
    for entry in _of_kind(entries, "published"):
        published[entry["process"]].append(entry)
    ends = {entry["process"]: entry["t"] for entry in _of_kind(entries, "deaf")}
    for start in _of_kind(entries, "listening"):
        listener = start["process"]
        warnings = [entry["t"] for entry in _of_kind(entries, "missed") if entry["process"] == listener]
        for sender, messages in published.items():
            if not (due := [each for each in messages if each["t"] > start["t"]]):
                continue
            got, first, last = heard[sender, listener], due[0]["number"], due[-1]["number"]
            if got and got[0]["number"] > first and not any(at < got[0]["t"] for at in warnings):
                yield f"{listener} did not hear message {first} of {sender}, the first since it listens"
            # the last messages of a sender that goes on may still be under way
            is_over = ends.get(sender, inf) < ends.get(listener, inf)
            since = got[-1]["t"] if got else -inf
            if is_over and not (got and got[-1]["number"] == last) and not any(at > since for at in warnings):
                yield f"{listener} did not hear message {last} of {sender}, its last"


def _judge_alarms(entries):
    """Only a stop without a leave causes ``missed``, and only the member that returns may lose a lock."""
    returning = None  # the processes that have started during an outage; None without one
    for entry in entries:
        kind, process = entry["kind"], entry.get("process")
        if kind in ("outage", "settled"):
            returning = set() if kind == "outage" else None
        elif kind == "start" and returning is not None:
            returning.add(process)
        elif kind == "missed" and returning is None:
            yield f"{process} was told of a gap although no member had failed"
        elif kind == "lock failed" and process not in (returning or ()):
            yield f"the lock {entry['item']} failed at {process}: {entry['text']}"


def _judge_calls(entries):
    for entry in _of_kind(entries, "gathered"):
        if not entry["is_intact"]:
            yield f"{entry['process']} got a wrong response to a call"


def _judge_websockets(entries):
    """Each message returns as it was sent, a room keeps its shard, and only a move closes a connection."""
    shards = defaultdict(set)
    for entry in _of_kind(entries, "echoed"):
        shards[entry["room"]].add(entry["shard"])
        if not entry["is_intact"]:
            yield f"room {entry['room']} returned another message to {entry['process']}"
    yield from (
        f"room {room} has the shards {sorted(all_)}" for room, all_ in shards.items() if len(all_) > 1
    )
    for entry in _of_kind(entries, "closed"):
        if entry["code"] not in MOVED:
            yield f"room {entry['room']} was closed with {entry['code']} at {entry['process']}"


def find_untried(entries, version_of):
    """Return the combinations of the versions ``old`` and ``new`` that the run should have had, and lacks."""
    seen = {(what, version_of[a], version_of[b]) for what, a, b in _find_exchanges(entries) if a != b}
    kinds = ("lock", "refusal", "message", "response", "WebSocket", "close")
    return [f"no {what} went from {a} to {b}" for what in kinds for a, b in PAIRS if (what, a, b) not in seen]


def is_working(entries, recent, processes):
    """Return whether the recent entries show each of these processes using everything with each other."""
    seen = set(_find_exchanges([*_of_kind(entries, "bound"), *recent]))
    wanted = {(what, a, b) for what in ("message", "response") for a in processes for b in processes}
    for kind, field in (("acquired", "item"), ("echoed", "room")):
        # the other locks are kept for life
        items = {
            e[field] for e in _of_kind(entries, kind) if kind == "echoed" or e[field].endswith("/shared")
        }
        seen |= {(kind, e[field], e["process"]) for e in _of_kind(recent, kind)}
        wanted |= {(kind, item, process) for item in items or [None] for process in processes}
    return wanted <= seen


def _find_exchanges(entries):
    """Yield what went from which process to which."""
    names, holders = _name_pids(entries), {}
    for entry in entries:
        kind, process = entry["kind"], entry.get("process")
        if kind in ("acquired", "refused") and entry["item"] in holders:
            yield "lock" if kind == "acquired" else "refusal", holders[entry["item"]], process
        if kind == "acquired":
            holders[entry["item"]] = process
        elif kind == "heard":
            yield "message", names[entry["sender"]], process
        elif kind == "gathered" and entry["listener"]:
            yield "response", names[entry["listener"]], process
        elif kind in ("echoed", "closed") and entry["owner"]:
            yield "WebSocket" if kind == "echoed" else "close", names[entry["owner"]], process


def _name_pids(entries):
    return {entry["pid"]: entry["process"] for entry in _of_kind(entries, "bound")}


def _of_kind(entries, kind):
    return [entry for entry in entries if entry["kind"] == kind]
