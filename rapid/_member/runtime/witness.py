"""Pickles name the seed provider of a witness here."""

from rapid._member.seeding.witness import Witnessing

__all__ = ["Witnessing"]
