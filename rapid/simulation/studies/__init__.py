"""Studies of the protocol's cost and scaling at many cluster sizes, run by ``rapid simulate``."""
