"""The joiner's side of joining, at the start or after an eviction (paper section 4.1).

A join takes five messages:

1. ``JoinRequest``: the joiner asks a seed.
2. ``JoinReply``: the seed names the view's version, and the joiner's K temporary observers.
3. ``ObserveRequest``: the joiner asks them to report it. The seed forwards the request, which saves the
   joiner K connections.
4. ``GossipBatch``: each observer probes the joiner, and reports it UP. Cut detection and consensus treat
   these alerts like those of a failure.
5. ``Snapshot``: the first observer sends the joiner the view that contains it.

If another view comes first, the joiner gets a new ``JoinReply``, and goes on with step 3.

Read ``join_attempt.py`` with ``phases.py`` for the joiner, and ``admission/join_handler.py`` for the members.
The other modules add what the paper leaves out, and can be skipped: who founds a cluster (``founding.py``,
``bootstrap_election.py``), which seed to ask when (``pacing.py``, ``contacts.py``), the return after an
eviction (``rejoin_check.py``, ``damping.py``), and joins of hundreds at once (``admission/bulk_join.py``).
"""
