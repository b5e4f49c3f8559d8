"""The engine of :class:`rapid.testing.VirtualNetwork`: simulated time, processes, event loops and links."""
