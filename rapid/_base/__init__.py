"""Utilities that are independent of clusters: argument checks, logging, threads and platform differences."""
