"""What runs beneath :class:`rapid.testing.VirtualNetwork`: time, processes, event loops and wires."""
