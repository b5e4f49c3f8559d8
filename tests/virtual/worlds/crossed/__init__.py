"""Worlds whose members all run locks, shards, a singleton, a schedule and messages that use each other."""
