"""Lifecycles of a service on a container platform, on the whole library in virtual time."""
