"""Clients: processes that follow the views from outside the cluster.

A member observes others, so its broken links can remove a healthy server. A client therefore is in no view
and runs no node. It opens one stream to any member, its *server*, which sends the protocol's own messages for
missed views: a ``Snapshot``, and then one ``Cuts`` for each view. A ``Cuts`` without a cut is a heartbeat.
The client sends nothing but its introduction, so it cannot influence the cluster.

A server that has no room (``transport/room.py``) sends the current view all the same, followed by a
heartbeat. The client then closes the stream, and *polls* after the pause that the server has named.

- ``service``: the server's side.
- ``server_stream``: the client's side of one stream.
- ``search``: decides whom a client dials next.
- ``follower``: dials, and applies the messages of the first server that answers.
- ``run``: connects the follower to a ``Cluster``.
"""

NOT_A_MEMBER = (
    "a client is not a member, so it {}; use votes=False (--no-vote) in place of client=True (--client)"
)

# the wire format

HEARTBEAT = 2.0
"""Seconds after which a server confirms that a client's view is still current."""
SILENCE = 2.5 * HEARTBEAT
"""Seconds without a frame after which a client gives up on a server."""
POLL_AFTER = "rapid-poll-after"
"""The key in a stream's initial metadata under which a full server names the pause, in milliseconds."""
LONGEST_POLL = 60.0
"""The longest such pause, in seconds."""
NO_QUORUM = "ABORTED"
"""The name of the gRPC status with which a server reports a lost quorum."""
