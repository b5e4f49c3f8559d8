"""Builds, checks and tags a release."""
