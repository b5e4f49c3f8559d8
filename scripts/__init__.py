"""What the Makefile runs, other than tests."""
