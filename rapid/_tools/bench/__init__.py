"""The harness behind ``rapid bench``: runs experiments on clusters of processes, and reports the results.

The command line and the results file are public. These modules are not.
"""
