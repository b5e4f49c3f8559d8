"""The agent and the harness of ``rapid bench``."""
