"""The gRPC transport between members: streams, limits, name resolution and TLS.

A large message is sent in pieces. The first piece states the message's kind and size, so the receiver can
refuse it early. The receiver decodes pieces and applies large cuts in short steps, and answers probes in
between.
"""
