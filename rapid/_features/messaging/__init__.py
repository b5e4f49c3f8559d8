"""Messages between members: calls to one, calls to all, and published messages.

A *listener* is a member whose ``rapid.messages`` context has a handler. A *gap* is a possible loss of
messages, for which the listener's ``missed`` is called.
"""
