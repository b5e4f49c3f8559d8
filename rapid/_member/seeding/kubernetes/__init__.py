"""The provider of :func:`rapid.discovery.kubernetes`. Needs the extra ``kubernetes``."""
