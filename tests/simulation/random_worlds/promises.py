"""What the tests require of every random world that has no planted bug."""

from rapid._base.counters import COUNTERS


def assert_promises(random_world):
    """Run the world. Its invariants must hold, and its members may count only registered names."""
    problem = random_world.run().problem
    assert problem is None, problem
    processes = [process for host in random_world.world.hosts for process in host.processes]
    counted = {name for process in processes for name in process.node.stats}
    assert counted
    assert counted <= COUNTERS.keys(), f"add to rapid/_base/counters.py: {counted - COUNTERS.keys()}"
