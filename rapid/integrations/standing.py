"""A deprecated import path; :mod:`rapid._deprecated` has its names."""

from rapid import _deprecated as deprecated

deprecated.install(__name__)
