"""The rendezvous backend ``rapid`` of torchrun; see ``docs/torchrun.md``."""
