"""Rapid together with other libraries. Each module names the extra it needs; ``import rapid`` loads none."""

from rapid import blocking
from rapid.cluster import Cluster

# no `type` statement, which `isinstance` would refuse
AnyCluster = Cluster | blocking.Cluster
"""A member, asynchronous or blocking."""
