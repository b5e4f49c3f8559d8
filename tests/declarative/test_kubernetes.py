"""The policies of a Kubernetes scheduler in SQL, as DCM has them, against trying every placement."""

import sqlite3
from contextlib import closing

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.support.markers import slow_except

from .test_oracle import agrees

SCHEMA = """
CREATE TABLE nodes (
    node TEXT PRIMARY KEY, ready INTEGER, unschedulable INTEGER, disk_pressure INTEGER, cpu INTEGER,
    memory INTEGER, zone TEXT
);
CREATE TABLE pods (
    pod TEXT PRIMARY KEY, app TEXT, cpu INTEGER, memory INTEGER, priority INTEGER, running INTEGER,
    controllable__node TEXT REFERENCES nodes (node)
);
CREATE TABLE selectors (pod TEXT, label TEXT);
CREATE TABLE labels (node TEXT, label TEXT);
CREATE TABLE taints (node TEXT, taint TEXT);
CREATE TABLE tolerations (pod TEXT, taint TEXT);
CREATE TABLE ports (pod TEXT, port INTEGER);
CREATE TABLE affinities (pod TEXT, app TEXT);
CREATE TABLE anti_affinities (pod TEXT, app TEXT);
INSERT INTO nodes VALUES ('none', 1, 0, 0, 99, 99, NULL);
"""
"""A pod on the node ``none`` is not scheduled, or is preempted."""

POLICIES = {
    "node predicates": """
CREATE CONSTRAINT predicates AS SELECT * FROM pods
CHECK running = 1 OR controllable__node IN
    (SELECT node FROM nodes WHERE ready = 1 AND unschedulable = 0 AND disk_pressure = 0)""",
    "capacity": """
CREATE CONSTRAINT capacity AS SELECT * FROM pods JOIN nodes ON pods.controllable__node = nodes.node
GROUP BY nodes.node CHECK sum(pods.cpu) <= nodes.cpu AND sum(pods.memory) <= nodes.memory""",
    "node selectors": """
CREATE CONSTRAINT selectors_match AS SELECT * FROM pods JOIN selectors ON selectors.pod = pods.pod
CHECK controllable__node = 'none' OR EXISTS
    (SELECT 1 FROM labels WHERE labels.node = controllable__node AND labels.label = selectors.label)""",
    "taints": """
CREATE CONSTRAINT tolerated AS SELECT * FROM pods JOIN taints ON taints.node = pods.controllable__node
CHECK taints.taint IN (SELECT taint FROM tolerations WHERE tolerations.pod = pods.pod)""",
    "host ports": """
CREATE CONSTRAINT host_ports AS SELECT * FROM pods JOIN ports ON ports.pod = pods.pod
WHERE pods.controllable__node != 'none' GROUP BY pods.controllable__node CHECK all_different(ports.port)""",
    "pod affinity": """
CREATE CONSTRAINT affinity AS SELECT * FROM pods JOIN affinities ON affinities.pod = pods.pod
CHECK pods.controllable__node = 'none' OR pods.controllable__node IN
    (SELECT other.controllable__node FROM pods other
     WHERE other.app = affinities.app AND other.pod != pods.pod)""",
    "pod anti-affinity": """
CREATE CONSTRAINT anti_affinity AS SELECT * FROM pods
JOIN anti_affinities ON anti_affinities.pod = pods.pod
JOIN pods other ON other.app = anti_affinities.app AND other.pod != pods.pod
WHERE pods.controllable__node != 'none' CHECK pods.controllable__node != other.controllable__node""",
    "zones": """
CREATE CONSTRAINT spread AS SELECT * FROM pods JOIN nodes ON pods.controllable__node = nodes.node
WHERE nodes.zone IS NOT NULL GROUP BY pods.app, nodes.zone CHECK count(*) <= 2""",
    "preemption": """
CREATE CONSTRAINT stay AS SELECT * FROM pods
CHECK running = 0 OR controllable__node IN ('none', previous(controllable__node));
CREATE CONSTRAINT important_first AS SELECT * FROM pods
WHERE controllable__node != 'none' MAXIMIZE sum(priority);
CREATE CONSTRAINT fewest_preempted AS SELECT * FROM pods
WHERE running = 1 AND controllable__node = 'none' MAXIMIZE -count(*)""",
    "load balancing": """
CREATE CONSTRAINT load AS SELECT nodes.node, sum(pods.cpu) AS cpu
FROM pods JOIN nodes ON pods.controllable__node = nodes.node WHERE nodes.node != 'none' GROUP BY nodes.node;
CREATE CONSTRAINT balance AS SELECT * FROM load MAXIMIZE -max(cpu)""",
}
POD, NODE = st.sampled_from(["p0", "p1", "p2"]), st.sampled_from(["n0", "n1", "n2"])
WORD, SMALL, FLAG = st.sampled_from("ab"), st.integers(0, 4), st.integers(0, 1)
MOSTLY = st.sampled_from([0, 0, 0, 1])


def rows(*columns: st.SearchStrategy[object], most: int = 3) -> st.SearchStrategy[list[tuple[object, ...]]]:
    return st.lists(st.tuples(*columns), max_size=most)


CLUSTERS = st.fixed_dictionaries(
    {
        "nodes": st.lists(
            st.tuples(
                NODE, MOSTLY.map(lambda n: 1 - n), MOSTLY, MOSTLY, st.integers(2, 8), st.integers(2, 8), WORD
            ),
            max_size=3,
            unique_by=lambda row: row[0],
        ),
        "pods": st.lists(
            st.tuples(POD, WORD, SMALL, SMALL, st.integers(1, 5), FLAG, NODE),
            max_size=3,
            unique_by=lambda row: row[0],
        ),
        "selectors": rows(POD, WORD, most=2),
        "labels": rows(NODE, WORD),
        "taints": rows(NODE, WORD, most=2),
        "tolerations": rows(POD, WORD),
        "ports": rows(POD, st.integers(80, 81)),
        "affinities": rows(POD, WORD, most=1),
        "anti_affinities": rows(POD, WORD, most=2),
    }
)
Cluster = dict[str, list[tuple[object, ...]]]


def database(cluster: Cluster) -> sqlite3.Connection:
    db = sqlite3.connect(":memory:")
    db.executescript(SCHEMA)
    for table, found in cluster.items():
        for row in found:
            db.execute(f"INSERT INTO {table} VALUES ({', '.join('?' * len(row))})", row)
    return db


def schedule(cluster: Cluster, names: set[str]) -> None:
    with closing(database(cluster)) as db, closing(database(cluster)) as tried:
        agrees(db, tried, ";\n".join(text for name, text in POLICIES.items() if name in names))


@pytest.mark.parametrize("name", slow_except(POLICIES, "node predicates"))
def test_each_policy_alone_is_solved_as_by_trying_everything(name: str) -> None:
    @given(CLUSTERS)
    @settings(max_examples=15, deadline=None, suppress_health_check=list(HealthCheck))
    def alone(cluster: Cluster) -> None:
        schedule(cluster, {name})

    alone()


@pytest.mark.slow
@given(CLUSTERS, st.just(set(POLICIES)) | st.sets(st.sampled_from(list(POLICIES)), min_size=1))
@settings(suppress_health_check=list(HealthCheck))
def test_any_policies_together_are_solved_as_by_trying_everything(cluster: Cluster, names: set[str]) -> None:
    schedule(cluster, names)
