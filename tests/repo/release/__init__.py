"""The tests of ``scripts/release`` and of the project's files."""
