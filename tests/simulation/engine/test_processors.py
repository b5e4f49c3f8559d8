"""The model of processors: hand-computed cases, and whole clusters with and without it."""

from math import inf

import pytest

from rapid.overlay.member import Endpoint
from rapid.protocol.messages import Restarted
from rapid.protocol.outputs import Output, Send
from rapid.simulation import Processors, ScenarioError, World
from rapid.simulation.engine.population import Population
from rapid.simulation.engine.process import Process
from rapid.simulation.engine.processors import IDLE_TIMEOUT, Machines
from rapid.simulation.engine.scheduler import Scheduler


class Bench:
    """Three processes that receive and send by hand, and the times at which they have done so."""

    def __init__(self, processors: Processors) -> None:
        world = World()
        world.add_members(3)
        world.start()
        self.processes = world.live
        population = Population()
        for host in world.hosts:
            population.add(host)
        self.scheduler = Scheduler()
        self.machines = Machines(processors, self.scheduler, population)
        self.done: list[tuple[float, int]] = []

    def receive(self, receiver: int, sender: int = 2) -> None:
        self.machines.receive(
            self.processes[receiver], self.processes[sender], self._note, self.processes[receiver]
        )

    def send(self, sender: int, receiver: int) -> None:
        process, to = self.processes[sender], self.processes[receiver]
        message = Restarted(process.host.endpoint, process.node_id)
        self.machines.carry_out(process, [Send(to.host.endpoint, message)], self._note)

    def _note(self, process: Process, outputs: list[Output] | None = None) -> None:
        self.done.append((self.scheduler.now, process.number))

    def run(self, until: float = 100.0) -> list[tuple[float, int]]:
        self.scheduler.run(until)
        done, self.done = self.done, []
        return done


def test_two_messages_wait_for_one_core() -> None:
    bench = Bench(Processors(received=1.0))
    bench.receive(0)
    bench.receive(1)
    assert bench.run() == [(1.0, 0), (2.0, 1)]
    assert bench.machines.used == 2.0


def test_two_messages_do_not_wait_for_two_cores() -> None:
    bench = Bench(Processors(received=1.0, cores=2))
    bench.receive(0)
    bench.receive(1)
    assert bench.run() == [(1.0, 0), (1.0, 1)]


def test_two_messages_do_not_wait_on_two_machines() -> None:
    bench = Bench(Processors(received=1.0, members=1))
    bench.receive(0)
    bench.receive(1)
    assert bench.run() == [(1.0, 0), (1.0, 1)]


def test_a_process_uses_one_core_at_a_time() -> None:
    bench = Bench(Processors(received=1.0, cores=2))
    bench.receive(0)
    bench.receive(0)
    bench.receive(1)
    assert bench.run() == [(1.0, 0), (1.0, 1), (2.0, 0)]


def test_processes_take_turns() -> None:
    bench = Bench(Processors(received=1.0))
    bench.receive(0)
    bench.receive(0)
    bench.receive(1)
    assert bench.run() == [(1.0, 0), (2.0, 1), (3.0, 0)]


def test_outputs_come_before_further_input() -> None:
    bench = Bench(Processors(received=1.0, sent=0.5))
    bench.receive(0)
    bench.receive(0)
    bench.send(0, 1)
    # the send does not interrupt the first message, and nothing overtakes it afterwards
    assert bench.run() == [(1.0, 0), (1.5, 0), (2.5, 0)]


def test_a_connection_costs_both_ends_once_and_again_after_a_minute() -> None:
    bench = Bench(Processors(connected=2.0, accepted=3.0, sent=0.25, received=0.5, members=1))
    bench.send(0, 1)
    assert bench.run(10.0) == [(2.25, 0)]
    bench.receive(1, sender=0)
    assert bench.run(20.0) == [(13.5, 1)]
    bench.send(0, 1)
    bench.receive(1, sender=0)
    assert bench.run(30.0) == [(20.25, 0), (20.5, 1)]
    bench.run(20.0 + IDLE_TIMEOUT + 1.0)
    bench.send(0, 1)
    assert bench.run() == [(81.0 + 2.25, 0)]


def test_a_starting_process_handles_input_between_the_slices_of_its_start() -> None:
    bench = Bench(Processors(started=1.0, received=0.5))
    bench.machines.start(bench.processes[0])
    bench.receive(0)
    assert bench.run() == [(pytest.approx(0.501), 0)]
    assert bench.machines.used == pytest.approx(1.5)


@pytest.mark.parametrize(("is_serial", "order"), [(False, "1212"), (True, "1122")])
def test_open_connections_can_overtake_new_ones(is_serial, order) -> None:
    bench, handled = Bench(Processors(accepted=1.0, serial_accept=is_serial)), []
    bench.send(1, 0)
    bench.send(2, 0)
    for sender in "1212":
        bench.machines.receive(bench.processes[0], bench.processes[int(sender)], handled.append, sender)
    bench.run()
    assert "".join(handled) == order


def test_a_failed_connection_is_opened_again() -> None:
    bench = Bench(Processors(connected=2.0, failed=4.0))
    bench.send(0, 1)
    bench.run(10.0)
    process, peer = bench.processes[:2]
    bench.machines.fail(process, peer.host.endpoint, bench._note, process)
    assert bench.run(20.0) == [(14.0, 0)]
    bench.send(0, 1)
    assert bench.run() == [(22.0, 0)]


def test_no_connection_opens_to_a_host_without_a_process() -> None:
    bench = Bench(Processors(connected=2.0, sent=0.5))
    bench.processes[1].host.process = None
    bench.send(0, 1)
    assert bench.run() == [(0.5, 0)]


def test_an_ended_process_uses_no_core() -> None:
    bench = Bench(Processors(received=1.0))
    bench.receive(0)
    bench.receive(0)
    bench.receive(1)
    bench.processes[0].alive = False
    assert bench.run()[-1] == (2.0, 1)
    assert bench.machines.used == 2.0


# -- whole clusters


def cluster(processors: Processors | None, seed: int = 1) -> tuple[World, float]:
    """A cluster of 20, and the seconds in which it formed."""
    world = World(seed, processors=processors)
    world.add_members(20)
    world.start()
    return world, world.expect_agreement(30.0)


@pytest.mark.slow
def test_the_same_seed_gives_the_same_events() -> None:
    def run(seed: int) -> tuple[str, float]:
        world, _ = cluster(Processors.measured(cores=2), seed)
        world.pause("m4:7400", 2.0)
        world.slow("m5:7400", 0.01)
        world.crash(["m3:7400", "m7:7400"])
        world.restart("m9:7400", after=1.0)
        world.run(20.0)
        assert world.agreed()
        return world.trace.hash, world.cpu

    assert run(1) == run(1)
    assert run(1) != run(2)


@pytest.mark.slow
def test_without_processors_the_model_takes_no_part(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(Machines, "__init__")
    monkeypatch.delattr(Machines, "receive")
    world, _ = cluster(None)
    world.crash("m3:7400")
    world.expect_agreement(30.0)
    assert world.cpu == 0.0


def test_a_bootstrap_takes_the_time_of_the_work() -> None:
    _, free = cluster(Processors())
    world, shared = cluster(Processors.measured())
    _, alone = cluster(Processors.measured(members=1))
    assert free < alone < shared
    assert world.cpu <= shared


def test_a_view_is_installed_after_the_time_that_it_takes() -> None:
    world = World(processors=Processors(view=1.0, view_member=0.5))
    endpoint: Endpoint = world.add("m0:7400")
    world.start()
    world.expect_agreement(5.0)
    (seen,) = world.processes_of(endpoint)[0].views
    assert seen.at == pytest.approx(1.5, abs=0.6)


def test_costs_may_change() -> None:
    world, _ = cluster(Processors())
    assert world.cpu == 0.0
    world.set_processors(Processors.measured())
    world.run(1.0)
    assert world.cpu > 0.0
    with pytest.raises(ScenarioError, match="^processors: "):
        World().set_processors(Processors())


@pytest.mark.parametrize(
    ("field", "value"), [("sent", -1.0), ("view", inf), ("cores", 0), ("members", 0), ("failed", -0.1)]
)
def test_a_bad_value_is_refused_with_the_fields_name(field: str, value: float) -> None:
    with pytest.raises(ScenarioError, match=f"^{field}: "):
        Processors(**{field: value})  # type: ignore[arg-type]  # one of several types
