"""Test your own code against real members in memory, with crashes, partitions and other faults.

:class:`VirtualNetwork` and :func:`virtual` run them in virtual time, and :class:`Network` in real time.
``docs/guides/testing.md`` sets up pytest.
"""

from rapid._base.values import name_exports
from rapid.testing.engine.escapes import LeftSimulation
from rapid.testing.faults import ActiveFault, Fault
from rapid.testing.network import Network
from rapid.testing.programs import Program
from rapid.testing.seeds import virtual
from rapid.testing.virtual_network import VirtualNetwork
from rapid.testing.web_server import WebServer

__all__ = [
    "ActiveFault",
    "Fault",
    "LeftSimulation",
    "Network",
    "Program",
    "VirtualNetwork",
    "WebServer",
    "virtual",
]
name_exports(__name__)
