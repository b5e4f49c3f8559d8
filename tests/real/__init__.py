"""Real processes, networks, servers and other systems."""
