"""The membership and its monitoring overlay: members, configurations, cuts and rings.

The paper's rule (section 4.1): the members of a configuration are arranged in K rings, each in another
pseudo-random order. On every ring a member observes one neighbour, its *subject*, and is observed by the
other. Each member computes the same rings from the list of members. Together they form an expander graph, so
a small group of failed members has many healthy observers.

``rings_of`` builds the rings, ``Configuration.subjects`` and ``Configuration.observers`` read them, and
``expander.py`` measures the expansion. A ``Cut`` is the change from one configuration to the next.

Our additions:

- If a member of a small cluster would have only one observer, one ring is reversed (``backward_ring``).
- A configuration records which members vote, and keeps the seats of failed voters that have state files.
- A cut can also update a member's metadata, or write a small named value (``agreed_values.py``).
- A configuration has a protocol level, so that members of different releases can share it (``levels.py``).
- Large cuts are applied in short steps, between which the member answers probes (``steps.py``).
"""
