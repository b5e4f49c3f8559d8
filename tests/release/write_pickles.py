"""Pickle one of each public value, into the JSON file that the argument names.

    python -m tests.release.write_pickles OUTPUT.json

Each pickle is stored with the attributes that this release read from the value.
"""

import asyncio
import base64
import dataclasses
import hashlib
import json
import os
import pickle
import sys
import tempfile
from contextlib import AsyncExitStack, chdir
from pathlib import Path
from unittest import mock

import rapid
from rapid import cli, declarative, discovery, simulation
from rapid.testing import Fault

KEYS = [f"key-{number}" for number in range(8)]


def describe(value, like=None):
    """Return a value as JSON. ``like`` is an earlier description, and limits the attributes to its own."""
    if isinstance(value, type) or (callable(value) and hasattr(value, "__name__")):
        return "code"
    if isinstance(value, BaseException):
        return {"text": str(value)} | {
            name: repr(getattr(value, name)) for name in like_of(like, vars(value))
        }
    if isinstance(value, rapid.HashRing):
        return [str(value.owner(key).endpoint) for key in KEYS]
    if isinstance(value, rapid.SelfCheck):
        return {name: describe(getattr(value, name)) for name in like_of(like, vars(value))}
    if type(value).__name__ == "Material":
        return hashlib.sha256(value.ca + value.certificate + value.key).hexdigest()
    if dataclasses.is_dataclass(value):
        names = like_of(like, [field.name for field in dataclasses.fields(value)])
        return {name: describe(getattr(value, name), like and like[name]) for name in names}
    if isinstance(value, dict):
        return {str(key): describe(one, like and like[str(key)]) for key, one in value.items()}
    if isinstance(value, tuple | list):
        # a named tuple may have gained fields at its end
        value = value[: len(like)] if like and hasattr(value, "_fields") else value
        return [describe(one, like and like[at]) for at, one in enumerate(value)]
    return "object" if isinstance(value, declarative.Placed) else str(value)


def like_of(like, names):
    return [name for name in (like or names) if not name.startswith("_") and name != "text"]


async def collect_live_values():
    """Return the values of a running cluster, with shards, a schedule and a lock."""
    async with AsyncExitStack() as stack:
        options = {"settings": rapid.Settings.local(), "metadata": {"zone": "größer"}}
        first = await stack.enter_async_context(rapid.Cluster("127.0.0.1:0", **options))
        before = first.view
        await stack.enter_async_context(rapid.Cluster("127.0.0.1:0", seeds=[first.endpoint], **options))
        await first.wait_for(size=2)
        await stack.enter_async_context(rapid.shards(first, KEYS, lambda *_: asyncio.Event().wait(), name=""))
        found, ticked = {}, asyncio.Event()

        async def tick(*_):
            ticked.set()

        await stack.enter_async_context(rapid.schedule(first, tick, every=1, name="report"))
        await ticked.wait()
        found["WorkStatus"] = first.work[0]
        locks = await stack.enter_async_context(rapid.locks(first, "accounts"))
        held = await stack.enter_async_context(locks.hold("größer", limit=2))
        (found["ScheduleStatus"],) = await first.schedules()
        (found["LockStatus"],) = (await first.survey_locks())[first.endpoint]
        found["LockToken"] = held.token
        view = first.view
        return found | {
            "View": view,
            "Member": view.members[0],
            "ViewChange": view.since(before),
            "ViewGap": rapid.ViewGap(view, 2),
            "MemberStatus": first.status,
            "HashRing": view.ring(replicas=2),
            "RingChange": rapid.RingChange(view, view.ring(), before.ring(), ("a",), ("b",)),
        }


async def collect_sick_values():
    """Return the values of a member whose check of itself fails."""
    async with rapid.Cluster("127.0.0.1:0", self_check=lambda: False) as cluster:
        view = await cluster.wait_for(predicate=lambda view: view.members[0].sick, timeout=30)
        return {"sick View": view, "sick MemberStatus": cluster.status}


def change_each_setting():
    """Return settings in which no field has its default."""

    def change(default):
        return default + 1 if isinstance(default, int) else min(default * 1.5, 777.0) or 0.25

    fields = dataclasses.fields(rapid.Settings)
    return rapid.Settings(**{field.name: change(field.default) for field in fields})


def collect_values():
    cluster_id, endpoint, node_id = "ab" * 16, rapid.Endpoint("10.0.0.1", 7400), rapid.NodeId(b"n" * 16)
    arguments = {
        "FencingToken": (cluster_id, 7),
        "Endpoint": endpoint,
        "NodeId": (node_id,),
        "ClusterId": (b"c" * 16,),
        "Removal": (endpoint, node_id, True),
        "Evicted": (cluster_id, 7, True),
        "QuorumLost": (7,),
        "QuorumRestored": (8,),
        "Disconnected": (8, "why"),
        "Reconnected": (8,),
        "VotersDropped": (cluster_id, (endpoint,)),
        "RejoinDelayed": (2.5, "no seed answers"),
        "RejoinFailed": ("no seed answers",),
        "SettingsError": ("k", "too small"),
        "TLSError": ("ca", "no such file"),
        "MissingExtraError": ("rapid.agent", "agent", "aiohttp"),
        "OtherClusterFound": (endpoint, cluster_id, 3, False),
        "WindowedDetector": (12, 5),
        "ConsecutiveDetector": (5,),
        "PhiAccrualDetector": (9.0,),
    }
    found = {}
    for name in rapid.__all__:
        value = getattr(rapid, name)
        if callable(value) and hasattr(value, "__qualname__"):
            found[f"rapid.{name}"] = value
        if name in arguments:
            found[name] = value(*arguments[name])
        elif isinstance(value, type) and issubclass(value, Exception):
            found[name] = value("a reason")
    found["Settings"] = dataclasses.replace(rapid.Settings.local(), join_timeout=77.0, queue_limit=12345678)
    found["changed Settings"] = change_each_setting()
    with tempfile.TemporaryDirectory() as scratch, chdir(scratch):
        cli.main(["certs", ".", "--host", "localhost"])
        found["TLS"] = rapid.TLS(ca="ca.pem", certificate="member-localhost.pem", key="member-localhost.key")
    found["secret TLS"] = rapid.TLS.from_secret("a1b2c3d4e5f60718293a4b5c6d7e8f90" * 2)
    found["Processors"] = simulation.Processors(received=0.001)
    move = declarative.Move("shards", ("s1",), "controllable__member", None, "10.0.0.1:7400", "capacity")
    found["Plan"] = declarative.Plan((move,), (declarative.Objective("fewest_moves", 3, 3),))
    found["Infeasible"] = declarative.Infeasible(("capacity",), True)
    found["PolicyError"] = declarative.PolicyError("unknown column", 2, 5, "capacity")
    found["Placed"] = declarative.Placed("placement.sqlite", "shards")
    found["Fault"] = Fault("cut", ["m1"], to="m2", at=1.5, seconds=3)
    found["SelfCheck"] = rapid.SelfCheck(os.getpid, interval=3, timeout=1, failures=4, passes=5)
    found |= collect_providers() | asyncio.run(collect_sick_values())
    return found | asyncio.run(collect_live_values())


def collect_providers():
    """Return the seed providers that can be pickled."""
    with mock.patch.dict(os.environ, HOME="/home/shop", USERPROFILE="/home/shop"):
        home = discovery.directory("~/seeds")
    return {
        "rapid.discovery.static": discovery.static,
        "rapid.discovery.directory": discovery.directory,
        "Directory": discovery.directory("/run/shop"),
        "home Directory": home,
        "static seeds": discovery.static(["10.0.0.1:7400"]),
        "witness": discovery.witness(discovery.dns("shop.internal", 7400), wait=45),
    }


def record():
    return {
        name: {"pickle": base64.b64encode(pickle.dumps(value)).decode(), "value": describe(value)}
        for name, value in collect_values().items()
    }


if __name__ == "__main__":
    lines = [f"{json.dumps(name)}: {json.dumps(entry)}" for name, entry in record().items()]
    Path(sys.argv[1]).write_text("{\n" + ",\n".join(lines) + "\n}\n")
