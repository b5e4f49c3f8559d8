"""The rendezvous backend ``rapid`` of torchrun; see ``docs/guides/torchrun.md``."""
