"""Leases on views, which ensure that at most one member works on an item.

A member that is cut off keeps an old view, so the view alone cannot say who may work. A lease is safe because
of four rules:

1. ``lease_roles/leasing.py``: a lease on a version needs grants from a majority of the voters, and a voter
   grants none after it has voted for the next version. A decision needs a majority too, so no majority grants
   a lease after it.
2. ``own_lease.py`` and ``keeper.py``: a lease is measured from a moment before the voters granted it. It
   therefore expires at most one lease duration after the decision, however late its messages arrive.
3. ``rapid/_features/work/``: ``supervisor.py`` and ``guard.py`` stop the old owner's work before that expiry.
4. ``ownership.py``: a new owner waits for that duration and any announced hand-off time, unless it knows that
   the old owner has stopped, or that its lease has expired sooner (``recall.py``).

``renewal.py`` says whom a member asks, which affects only whether it keeps its lease.
Members never compare their clocks. They assume only a bound on the clocks' rates (``drift.py``).
docs/internals/ownership.md has the proof, and the rules that keep two clusters from working simultaneously.
"""
