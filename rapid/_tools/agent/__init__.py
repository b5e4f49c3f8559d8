"""Runs a member as a service with an admin endpoint and a web page, and starts many such processes."""
