"""The gRPC transport between members: streams, limits, name resolution and TLS."""
