"""The programs that run members of other libraries, each with the script that builds it.

They are part of the package so that the comparison of bootstraps needs no checkout. The package never imports
them: each runs in an environment of its own. benchmarks/peers/README.md describes their options and output.
"""
