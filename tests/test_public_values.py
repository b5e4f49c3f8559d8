"""Each public value survives a copy and a pickle, with a value that is not the default in every field."""

import copy
import dataclasses
import os
import pickle
from datetime import UTC, datetime
from importlib import import_module

import pytest

import rapid
from docs.generate.source import public
from rapid import cli, declarative, simulation, testing
from rapid.overlay.cut import Cut
from tests.release.write_pickles import change_each_setting

PUBLIC = {getattr(import_module(module), name) for module, names in public().items() for name in names}
CLASSES = sorted((one for one in PUBLIC if isinstance(one, type)), key=lambda cls: cls.__name__)
DATACLASSES = [cls for cls in CLASSES if dataclasses.is_dataclass(cls)]
ERRORS = [cls for cls in CLASSES if issubclass(cls, Exception)]

each_copy = pytest.mark.parametrize(
    "duplicate",
    [copy.copy, copy.deepcopy, lambda value: pickle.loads(pickle.dumps(value))],
    ids=["copy", "deepcopy", "pickle"],
)


@pytest.fixture(scope="module")
def values(tmp_path_factory):
    """One value of each public dataclass."""
    folder = tmp_path_factory.mktemp("certificates")
    cli.main(["certs", str(folder), "--host", "localhost"])
    files = {"certificate": folder / "member-localhost.pem", "key": folder / "member-localhost.key"}
    cluster_id, endpoint, node_id = "ab" * 16, rapid.Endpoint("10.0.0.1", 7400), rapid.NodeId(b"n" * 16)
    member = rapid.Member(endpoint, node_id, {"zone": "a"}, False)
    removal = rapid.Removal(endpoint, node_id, True, {"zone": "a"}, False, "silent")
    view = rapid.View(cluster_id, 7, "digest", (member,), offers={endpoint: ()}, follows_offers=True, level=3)
    move = declarative.Move("shards", ("s1",), "member", "10.0.0.2:7400", "10.0.0.1:7400", "capacity")
    objective = declarative.Objective("fewest_moves", 3, 2)
    day, flap, uniform = datetime(2027, 1, 1, tzinfo=UTC), simulation.Flap(1, 2, 3), simulation.Uniform(1, 2)
    others = (endpoint,)
    return [
        *(member, removal, view, move, objective, flap, uniform, change_each_setting()),
        rapid.ConsecutiveDetector(7),
        rapid.Evicted(cluster_id, 7, True, "silent"),
        rapid.FencingToken(cluster_id, 7),
        rapid.LockStatus("locks", "account", 2, "token", 1.5),
        rapid.LockToken(cluster_id, 7, 9),
        rapid.MemberStatus(
            *(rapid.MemberState.HEALTHY, view, "why", True, others, cluster_id, True, others, others),
            *(True, "sick", others, ("expires",), True, 7),
        ),
        rapid.OtherClusterFound(endpoint, cluster_id, 3, True),
        rapid.PhiAccrualDetector(9.5, 77, 0.7, 1.7),
        rapid.QuorumLost(7),
        rapid.QuorumRestored(8),
        rapid.Disconnected(8, "why"),
        rapid.Reconnected(8),
        rapid.RejoinDelayed(2.5, "why", 3, 4.5),
        rapid.RejoinFailed("why"),
        rapid.RingChange(view, view.ring(replicas=2), view.ring(), ("a",), ("b",)),
        rapid.ScheduleStatus("report", "every 1 s", "job", day, day.replace(day=2), 3, endpoint, True, "why"),
        rapid.TLS(ca=folder / "ca.pem", **files, mutual=False, server_name="localhost"),
        rapid.TLS(ca=folder / "ca.pem", **files, verify_address=True),
        rapid.ViewChange(view, (member,), (removal,), (member,)),
        rapid.ViewGap(view, 2),
        rapid.VotersDropped(cluster_id, others),
        rapid.WindowedDetector(12, 5),
        rapid.WorkStatus("shards", "users", 8, 4, 3, ("a",), 2, 1, True),
        declarative.Plan((move,), (objective,)),
        simulation.InstalledView(1.5, None, Cut.of([removal]), 2),
        simulation.Link(latency=uniform, loss=0.1, duplication=0.2, reordering=0.3, late=uniform, flap=flap),
        simulation.Link(connects=False, tcp=True),
        simulation.LongTail(1, 2),
        simulation.Processors(
            received=0.1,
            sent=0.2,
            connected=0.3,
            accepted=0.4,
            failed=0.5,
            view=0.6,
            view_member=0.7,
            cores=3,
            members=9,
            connections=8,
            started=0.8,
            prompt_timers=True,
            serial_accept=True,
        ),
        testing.Fault("mtu", ["m1"], at=1.5, seconds=3, to="m2", amount=1200),
    ]


def describe(value):
    """Return what a program can read from a value. Equality may skip fields, and rings have none."""
    if isinstance(value, rapid.HashRing):
        return [value.owners(str(key)) for key in range(8)]
    if not dataclasses.is_dataclass(value):
        return value
    names = [field.name for field in dataclasses.fields(value)]
    if isinstance(value, rapid.View):
        names += ["offers", "follows_offers", "agreed_values", "level"]
    return type(value), {name: describe(getattr(value, name)) for name in names}


@pytest.mark.parametrize("cls", DATACLASSES)
def test_the_samples_leave_no_field_at_its_default(cls, values):
    samples = [value for value in values if type(value) is cls]
    for field in dataclasses.fields(cls):
        default = field.default if field.default_factory is dataclasses.MISSING else field.default_factory()
        assert any(getattr(sample, field.name) != default for sample in samples), field.name


@each_copy
def test_a_value_keeps_each_field(duplicate, values):
    for value in values:
        assert describe(duplicate(value)) == describe(value)


class Counting(rapid.WindowedDetector):
    pass


class Tuned(rapid.Settings):
    pass


@each_copy
@pytest.mark.parametrize(("cls", "fields"), [(Counting, {"window": 8}), (Tuned, {"stop_timeout": 30})])
def test_a_subclass_keeps_its_own_attributes(duplicate, cls, fields):
    value = cls(**fields)
    value.calls = 3
    again = duplicate(value)
    assert (again, again.calls) == (value, 3)


@each_copy
def test_the_values_that_are_no_dataclasses_survive(duplicate):
    endpoint, state = rapid.Endpoint("10.0.0.1", 7400), rapid.MemberState.EVICTED
    for value in (endpoint, state, rapid.NodeId(b"n" * 16), rapid.ClusterId(b"c" * 16)):
        assert (type(duplicate(value)), duplicate(value)) == (type(value), value)
    check = rapid.SelfCheck(os.getpid, interval=3, timeout=1, failures=4, passes=5, hung_after=60)
    for value in (check, declarative.Placed("placement.sqlite", "shards", interval=3)):
        assert vars(duplicate(value)) == vars(value)


@each_copy
@pytest.mark.parametrize("cls", ERRORS)
def test_an_error_keeps_its_attributes_and_notes(duplicate, cls):
    arguments = {
        rapid.MissingExtraError: ("rapid.admin", "agent", "starlette"),
        rapid.SettingsError: ("k", "too small"),
        rapid.TLSError: ("ca", "no such file"),
        declarative.Infeasible: (("capacity",), True, "too few members"),
        declarative.PolicyError: ("unknown column", 2, 5, "capacity"),
        simulation.InvariantViolation: ("I1", "two views", 7, 1.5, ["an event"]),
        simulation.ScenarioError: ("cores", "too few"),
    }
    error = cls(*arguments.get(cls, ("a reason",)))
    error.add_note("in worker 3")
    again = duplicate(error)
    assert (type(again), str(again), vars(again)) == (cls, str(error), vars(error))
