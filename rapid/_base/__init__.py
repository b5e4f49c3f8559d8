"""What knows nothing of members: checks of arguments, the log, threads, and differences of systems."""
