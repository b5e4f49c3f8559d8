"""Exclusive work: singletons and shards, each running on one member at a time."""
