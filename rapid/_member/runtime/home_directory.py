"""Stored pickles of a seed directory below ``~`` name this class. They hold its expanded path."""

from rapid._member.seeding.seeds import Directory as HomeDirectory

__all__ = ["HomeDirectory"]
