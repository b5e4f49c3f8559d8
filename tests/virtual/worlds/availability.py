"""How available a cluster was in a run, from its faults and log events alone."""

from dataclasses import dataclass, field
from math import inf
from statistics import median

LINGERS = 10.0
"""Seconds after the end of a fault for which its victim does not count as healthy."""
PAUSE = 1.0
"""The longest suspension that a healthy member may have."""
SILENCING = ("crash", "isolate", "suspend")
INTERRUPTIONS = (
    "exclusive work is interrupted until its lease is renewed",
    "held locks are lost with the lease",
)


@dataclass
class Availability:
    """The figures of one run, or the sum of several."""

    stays: list[float] = field(default_factory=list)
    """For each crashed, isolated or suspended member, the seconds until its removal or the fault's end."""
    evictions: int = 0
    """Removals of healthy members while most members were healthy."""
    interruptions: int = 0
    """Lost leases of healthy owners while most members were healthy."""
    healed: int = 0
    """Runs whose cluster became whole again without an operator."""
    runs: int = 0

    def __add__(self, other):
        return Availability(*(a + b for a, b in zip(vars(self).values(), vars(other).values(), strict=True)))

    def __str__(self):
        stays = f"{median(self.stays):.1f} s, at most {max(self.stays):.1f} s" if self.stays else "0 s"
        return (
            f"a faulty member stayed {stays}; {self.evictions} healthy members were removed, "
            f"{self.interruptions} healthy owners interrupted; {self.healed} of {self.runs} healed unaided"
        )


def measure(network, *, healed):
    """Return the figures of a run that has ended."""
    faults = [fault for fault in network.faults if _harms(fault)]

    def is_healthy(name, at, size):
        lasting = (fault for fault in faults if fault.began <= at <= fault.ended + LINGERS)
        faulty = {network.name(host) for fault in lasting for host in fault.hosts}
        # where a majority is isolated, it is the rest that is cut off
        return name not in faulty and 2 * len(faulty) < size

    removals, sizes, interrupted, interruptions, evictions = {}, {}, {}, 0, 0
    for entry in network.events:
        if entry.event in ("joined", "view changed"):
            for host in entry.fields.get("failed", ()):
                view = entry.fields["cluster_id"], entry.fields["version"]
                if (name := network.name(host), view) not in removals:
                    removals[name, view] = entry.time
                    evictions += is_healthy(name, entry.time, sizes.get(entry.who, 0))
            sizes[entry.who] = entry.fields["size"]
        elif entry.event in INTERRUPTIONS:
            # each block of a member logs the same lapse
            is_new = entry.time > interrupted.get(entry.who, -inf) + 0.5
            interruptions += is_new and is_healthy(entry.who, entry.time, sizes.get(entry.who, 0))
            interrupted[entry.who] = entry.time
    stays = []
    for fault in faults:
        for name in map(network.name, fault.hosts if fault.kind in SILENCING else ()):
            removed = (at for (who, _), at in removals.items() if who == name and at >= fault.began)
            stays.append(min(*removed, fault.ended, network.now) - fault.began)
    return Availability(stays, evictions, interruptions, int(healed), 1)


def _harms(fault):
    if fault.kind == "suspend":
        return fault.ended - fault.began > PAUSE + 0.001
    return fault.kind not in ("drift", "jump")
