"""A fixed set of stories, run against this code and the last release: ``make availability``."""
