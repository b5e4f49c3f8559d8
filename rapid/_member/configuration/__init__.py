"""Reads the options of a member from arguments, variables and a file, for the agent and for applications."""
