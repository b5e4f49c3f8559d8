"""The joiner's side of joining, at the start or after an eviction (paper section 4.1).

Besides probes, a join takes these messages:

1. ``JoinRequest``: the joiner asks a seed.
2. ``JoinReply``: the seed names the view's version, and the joiner's K temporary observers.
3. ``ObserveRequest``: the joiner asks them to report it. The seed forwards the request, which saves the
   joiner K connections.
4. ``GossipBatch``: each observer probes the joiner, and reports it UP. The alerts, the proposal and the votes
   travel as a planned change (:mod:`rapid.protocol`): along a tree, if all members vote.
5. ``Decided``: the members pass on the decision.
6. ``Snapshot``: the first observer sends the joiner the view that contains it.
7. ``Admitted``: if the seed is not that observer, it sends the view's version. The joiner can then request a
   snapshot that fails to arrive.

If another view comes first, the joiner gets a new ``JoinReply``, and goes on with step 3.

Read ``join_attempt.py`` with ``phases.py`` for the joiner, and ``admission/join_handler.py`` for the members.
The other modules add what the paper leaves out, and can be skipped: who founds a cluster (``founding.py``,
``bootstrap_election.py``), which seed to ask when (``pacing.py``, ``contacts.py``), the return after an
eviction (``rejoin_check.py``, ``damping.py``), and joins of hundreds at once (``admission/bulk_join.py``).

Processes that start together enter in one view, by these steps:

1. The likely founder skips the pause between two rounds once, when it has heard from all seeds. It founds as
   soon as it is elected. Without an election it waits for ``bootstrap_delay``, unless all other seeds answer
   that they know of no cluster.
2. The founder answers all processes that it has turned away, including those that asked before it began to
   join. Each seed that learns of the cluster refers those that asked it to the founder.
3. The first view waits a moment for these processes and for all seeds. If a non-seed is among them, it also
   waits for one retry of any that tried before the founder listened. A non-seed that started over 0.1 s
   before every seed pauses longer, and may miss that view.

A single running seed, or the founder in a seed directory, does not know who is coming. It admits a lone
joiner after ``join_idle_window``. The founder is the only observer in its view, so it probes each joiner
itself, unless they are a crowd.
"""
