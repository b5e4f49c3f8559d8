"""Exclusive work: singletons and shards, each running on one member at a time.

Names and log events say `block` for what the manual calls a context, such as ``async with rapid.shards()``. A
*term* is the period for which one member owns one item. An *assignment table* maps each item to its owner.

Read :mod:`.block`, :mod:`.supervisor`, :mod:`.term` and :mod:`.guard` in this order.
"""
