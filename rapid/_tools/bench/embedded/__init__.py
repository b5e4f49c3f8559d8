"""The peer ``rapid-embedded``: a plain program on the public API."""
