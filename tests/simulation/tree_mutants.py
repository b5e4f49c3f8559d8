"""Planted bugs in the trees of sponsors and of the convergecast; see mutants.py."""

from math import inf

from rapid.protocol.admission.cohort import SponsorTrees
from rapid.protocol.admission.sponsor import Sponsor
from rapid.protocol.epoch import convergecast


def wards_count_as_reached(plant):
    """A sponsor reports its joiners without probing them."""
    plant.setattr(Sponsor, "_probe", lambda sponsor, entry, now: sponsor._confirm(entry, None, now))


def broken_chains_are_not_repaired(plant):
    plant.setattr(SponsorTrees, "stranded", lambda cohort: [])


def collection_never_times_out(plant):
    plant.setattr(convergecast.Convergecast, "_deadline", lambda collection, now: inf)


def failed_root_is_kept(plant):
    plant.setattr(convergecast, "find_root", lambda configuration, reported: configuration.voters[0])
