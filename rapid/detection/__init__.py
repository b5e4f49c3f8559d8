"""Failure detection for edges, and detection of the cut that changes the view.

An *edge* leads from an observer to one of its subjects. The ``Monitor`` probes this member's edges at the
times that ``Pacing`` gives, and a ``FailureDetector`` judges each of them (paper section 4.1). A faulty edge
becomes an ``Alert``. The ``CutDetector`` counts the alerts of all observers, and combines them into one
proposal (section 4.2).

One addition keeps an observer from blaming its subjects for other problems: ``Delays`` decides whether a late
answer is due to this process, the network or the subject.
"""
