"""The interface between a member and its features."""
