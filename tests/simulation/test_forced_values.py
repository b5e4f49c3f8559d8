"""The invariant on agreed values follows a voter that has only a seat."""

from rapid.overlay.agreed_values import Value
from rapid.simulation import World


def test_a_cluster_forced_from_a_seat_keeps_the_values_written_since_its_last_view():
    world = World(1)
    *others, seated = (
        world.add(f"m{n}:7400", durable=True, health_check=lambda member: member not in sick)
        for n in range(3)
    )
    sick = set()
    world.start()
    world.expect_agreement(within=30.0)
    sick.add(seated)
    assert world.run_until(lambda: seated not in world.newest, 30.0)
    value = Value("key", 1, b"written")
    world.call(world.processes_of(others[0])[-1], lambda node, now: node.write(value, None, now))
    world.run(5.0)
    assert not world.view_of(seated).values
    world.crash(others)
    world.run(30.0)
    world.force_new_cluster(seated)
    world.run(30.0)
    assert world.view_of(seated).values.get("key") == value
