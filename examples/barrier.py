"""A barrier, as the example of a feature that stands on the member's interface alone (see CONTRIBUTING.md).

Each of these programs takes its next step when both have finished the one before:

python examples/barrier.py 2 127.0.0.1:7400
python examples/barrier.py 2 127.0.0.1:0 127.0.0.1:7400
"""

import asyncio
import json
import sys
from contextlib import closing, suppress
from typing import NamedTuple

import rapid
from rapid._member.runtime.services import services_of


class Record(NamedTuple):
    """The agreed value of one barrier."""

    opened: int
    """The highest step at which the barrier has opened."""
    arrivals: dict[str, int]
    """The step at which each member waits, by its node id."""

    def add_arrival(self, view: rapid.View, me: rapid.Member, step: int, parties: int) -> Record:
        """Return the record with this member's arrival, and opened if that completes the parties."""
        # a process that restarts or is evicted returns with another node id, and must not count twice
        present = {member.node_id.hex() for member in view.members}
        arrivals = {who: at for who, at in self.arrivals.items() if who in present} | {me.node_id.hex(): step}
        if sum(at >= step for at in arrivals.values()) < parties:
            return Record(self.opened, arrivals)
        return Record(step, {who: at for who, at in arrivals.items() if at > step})


class Barrier:
    """Holds members back at each step, until ``parties`` members of one view have reached it.

    Steps are numbered from 1, so a member that restarts can repeat those that are open already. The arrival
    of a member counts until a view removes that member, also when its wait was cancelled.
    """

    def __init__(self, cluster: rapid.Cluster, name: str, parties: int) -> None:
        if parties < 1:
            raise rapid.SettingsError("parties", f"must be at least 1, got {parties}")
        self._services = services_of(cluster)
        self._name = f"barrier/{name}"
        self._parties = parties

    async def wait(self, step: int) -> None:
        """Arrive at a step, and return when it is open. Waits through a lost quorum and an eviction.

        Raises:
            StateError: The member has not started, or was closed meanwhile.
        """
        self._services.require_member()
        try:
            with closing(self._services.changes()) as changes:
                # a write that loses its race has lost to a later view, so there is always a next change
                async for _ in changes:
                    if await self._arrive(step):
                        return
        finally:
            self._services.report((self, step), None)
        raise rapid.StateError(f"the member was closed while it waited at {self._name}")

    async def _arrive(self, step: int) -> bool:
        """Return whether the newest view shows the step open. If not, try once to record the arrival."""
        services, view = self._services, self._services.require_view()
        value = view.agreed_values.get(self._name)
        record = Record(0, {}) if value is None else Record(*json.loads(value.data))
        if record.opened >= step:
            return True
        problem = f"{self._name} needs {self._parties} members, and the view has {view.size}"
        services.report((self, step), problem if view.size < self._parties else None)
        if (me := view.member(services.endpoint)) is not None:
            wanted = record.add_arrival(view, me, step, self._parties)
            if wanted != record:
                await services.compare_and_set(self._name, value, json.dumps(wanted).encode())
        return False


async def main(parties: str, listen: str, *seeds: str) -> None:
    async with rapid.Cluster(listen, seeds=seeds) as cluster:
        barrier = Barrier(cluster, "steps", int(parties))
        for step in (1, 2, 3):
            await barrier.wait(step)
            print(f"{parties} members have reached step {step}", flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 3 or not sys.argv[1].isdecimal():
        sys.exit(__doc__)
    try:
        with suppress(KeyboardInterrupt):
            asyncio.run(main(*sys.argv[1:]))
    except rapid.RapidError as problem:
        sys.exit(f"{problem}")
