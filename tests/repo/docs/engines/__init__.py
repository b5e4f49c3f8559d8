"""What the recipes use of libraries that the tests do without: each name does the same, within one process.

This directory is the last on the path of a page's programs, so an installed library takes precedence.
"""
