"""Whole clusters in virtual time. These tests cross the modules of the protocol, so they mirror none."""
