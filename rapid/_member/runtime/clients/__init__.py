"""Clients: processes that follow the views from outside the cluster.

A member observes others, so its broken links can remove a healthy server. A client therefore is in no view
and runs no node. It opens one stream to any member, its *server*, which sends the protocol's own messages for
missed views: a ``Snapshot``, and then one ``Cuts`` for each view. A ``Cuts`` without a cut is a heartbeat.
The client sends nothing but its introduction, so it cannot influence the cluster.

- ``service``: the server's side.
- ``follower``: chooses a server, and applies its messages.
- ``run``: connects the follower to a ``Cluster``.
"""

NOT_A_MEMBER = (
    "a client is not a member, so it {}; use votes=False (--no-vote) in place of client=True (--client)"
)
REFERRALS = "rapid-servers-bin"
"""The key under which a full server names other members, separated by commas, in a stream's metadata."""
SAMPLE = 3
"""How many members a full server names, and how many of its view a client dials before the seeds."""
HEARTBEAT = 2.0
"""Seconds after which a server confirms that a client's view is still current. Part of the wire format."""
