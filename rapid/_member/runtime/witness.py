"""Pickles name the seed provider of a witness here."""

from rapid._member.seeding.seeds import Witnessing

__all__ = ["Witnessing"]
