"""The rules of the protocol that exclusive work must follow (docs/internals/ownership.md).

They have no I/O and are defined in the core, so that the simulator checks the same code that features run.
"""

from rapid.protocol.clearance.embargo import embargo_time
from rapid.protocol.lease.drift import at_least
from rapid.protocol.lease.offers import Offer, OutlastingOffer, is_idle, select_offers
from rapid.protocol.lease.ownership import GOES_ON, Loss, Ownership
from rapid.protocol.outputs import LeaseRenewed

__all__ = [
    "GOES_ON",
    "LeaseRenewed",
    "Loss",
    "Offer",
    "OutlastingOffer",
    "Ownership",
    "at_least",
    "embargo_time",
    "is_idle",
    "select_offers",
]
