"""Consensus on one cut: a leaderless fast round, then classic rounds until one decides.

The paper's rule (section 4.3) is Fast Paxos, with each member's own cut as its input. Nearly all members
detect the same cut, so counting their votes usually suffices: a cut with the votes of more than three
quarters of them is decided. If the votes are split or too few, a coordinator runs classic Paxos, which needs
a majority. It must pick any cut that the fast round may already have decided.

An ``Instance`` is one member's part in one such decision. ``Instance.propose`` and ``Instance.add_vote`` are
the fast round. ``Instance.coordinate`` starts a classic round, and ``pick_value`` is the coordinator's rule.
This package has no timers: ``Agreement``, in ``protocol/epoch/``, decides when to start a round.

Our additions:

- Votes name a cut by its digest. A member votes only for a cut whose contents it holds (``Instance.learn``).
- A classic round starts as soon as the fast round cannot succeed (``Instance.fast_round_lost``).
- A voter with a state file keeps its promise and its vote through a restart (``Instance.restore``).
"""
