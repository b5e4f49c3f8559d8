"""Arguments that are not valid are refused at once, by an error that names them and says what to give."""

from collections.abc import Callable
from typing import Any, cast

import pytest

import rapid
from rapid import Endpoint, HashRing, Member, NodeId, Settings, View, blocking, moved_keys

LISTEN = "127.0.0.1:0"
MEMBERS = tuple(Member(Endpoint("a", port), NodeId(bytes([port]) * 16)) for port in (1, 2, 3))
# Any, so that a type checker lets the wrong arguments pass
VIEW: Any = View("ab" * 16, 3, "00", MEMBERS)
RING: Any = VIEW.ring()


def refuses(call: Callable[[], object], error: type[rapid.RapidError], message: str) -> None:
    with pytest.raises(error) as refused:
        call()
    subject, _, detail = message.partition(": ")
    assert str(refused.value).startswith(subject)
    assert detail in str(refused.value).removeprefix(subject)
    if isinstance(refused.value, rapid.SettingsError):
        assert refused.value.field == subject


@pytest.mark.parametrize("address", ["", "cache", 7400, None, ("cache",), ("cache", "7400"), b"cache:7400"])
def test_an_address_that_is_not_valid_is_refused_by_all_that_take_one(address: Any) -> None:
    message = f"invalid address {address!r}: expected HOST:PORT"
    if address is None:  # only a client may omit it
        refuses(rapid.Cluster, rapid.SettingsError, "listen: missing")
    else:
        refuses(lambda: rapid.Cluster(address), rapid.EndpointError, message)
    refuses(lambda: rapid.Cluster(LISTEN, seeds=[address]), rapid.EndpointError, message)
    refuses(lambda: VIEW.member(address), rapid.EndpointError, message)


@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ({"seeds": 5}, rapid.EndpointError, "invalid seeds 5: list"),
        ({"seeds": "a:1"}, rapid.EndpointError, "invalid seeds 'a:1': list"),
        ({"metadata": [1]}, rapid.MetadataError, "invalid metadata [1]: expected a mapping"),
        ({"metadata": {"a": 1}}, rapid.MetadataError, "invalid metadata 'a': 1"),
        ({"settings": {"k": 3}}, rapid.SettingsError, "settings: {'k': 3}"),
        (
            {"health_check": 5},
            rapid.SettingsError,
            "health_check: 5",
        ),
        ({"votes": "no"}, rapid.SettingsError, "votes: expected True or False"),
        ({"tls": True}, rapid.SettingsError, "tls: True"),
        ({"bootstrap_expect": "3"}, rapid.SettingsError, "bootstrap_expect: '3'"),
        ({"cluster_id": 5}, rapid.SettingsError, "cluster_id: 32 hexadecimal"),
        ({"cluster_name": 5}, rapid.SettingsError, "cluster_name: 5"),
    ],
)
def test_a_cluster_refuses_options_that_are_not_valid(
    options: dict[str, Any], error: type[rapid.RapidError], message: str
) -> None:
    refuses(lambda: rapid.Cluster(LISTEN, **options), error, message)
    refuses(lambda: blocking.Cluster(LISTEN, **options), error, message)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"k": "3"}, "k: '3'"),
        ({"view_history": 1.5}, "view_history: 1.5"),
        ({"view_history": 2**70}, "view_history: 2147483647"),
        ({"message_limit": 2**31 - 1}, "message_limit: 1073741824"),
        ({"probe_interval": "1x"}, "probe_interval: '1x': expected a number of seconds"),
        ({"join_timeout": None}, "join_timeout: None"),
        ({"quorum_timeout": float("nan")}, "quorum_timeout: nan"),
    ],
)
def test_settings_refuse_values_of_another_type(settings: dict[str, Any], message: str) -> None:
    refuses(lambda: Settings(**settings), rapid.SettingsError, message)


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda: VIEW.leader(role=5), "role: 5"),
        (lambda: VIEW.leader(name=5), "name: 5"),
        (lambda: VIEW.leader(where=5), "where: 5"),
        (lambda: VIEW.ring(replicas="2"), "replicas: '2'"),
        (lambda: RING.owners("key", 0), "n: at least 1"),
        (lambda: HashRing(cast("Any", ["a"])), "members: 'a'"),
        (lambda: HashRing(VIEW), "members: View("),
        (lambda: moved_keys(["key"], VIEW, VIEW), "before: View("),
        (lambda: moved_keys("key", RING, RING), "keys: 'key'"),
    ],
)
def test_placement_refuses_arguments_that_are_not_valid(call: Callable[[], object], message: str) -> None:
    refuses(call, rapid.SettingsError, message)


def test_a_running_member_refuses_arguments_that_are_not_valid() -> None:
    with blocking.Cluster(LISTEN, settings=Settings.local()) as started:
        member: Any = started
        calls: list[tuple[Callable[[], object], str]] = [
            (lambda: member.changes(timeout="1x"), "timeout: '1x'"),
            (lambda: member.wait_for("3"), "size: '3'"),
            (lambda: member.wait_for(1, timeout="1x"), "timeout: '1x': expected a number"),
            (lambda: member.wait_for(predicate=5), "predicate: 5"),
            (lambda: member.view.leader(role=5), "role: 5"),
            (lambda: member.subscribe(5), "callback: 5"),
            (lambda: member.ring_changes("key"), "keys: 'key'"),
            (lambda: member.ring_changes(["key"], ring=RING), "ring: HashRing("),
            (lambda: next(member.ring_changes(["key"], ring=lambda view: view)), "ring: View("),
            (lambda: rapid.singleton(member, cast("Any", print), name=""), "cluster: Cluster("),
        ]
        for call, message in calls:
            refuses(call, rapid.SettingsError, message)


@pytest.mark.parametrize("value", ["true", "false", "", 1])
def test_a_flag_is_true_or_false(value: Any) -> None:
    for name in ("rejoin", "merge"):
        with pytest.raises(rapid.SettingsError, match=f"{name}: expected True or False"):
            rapid.Cluster("127.0.0.1:0", **{name: value})
    for name in ("mutual", "verify_address"):
        with pytest.raises(rapid.TLSError, match=f"{name}: expected True or False"):
            rapid.TLS(ca="a", certificate="b", key="c", **{name: value})
