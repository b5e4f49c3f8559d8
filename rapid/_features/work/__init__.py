"""Exclusive work: singletons and shards, each running on one member at a time.

A *context* is one ``async with rapid.shards()`` or the like; its key in log events and JSON is `block`. A
*term* is the period for which one member owns one item. An *assignment table* maps each item to its owner.

Read :mod:`.context`, :mod:`.supervisor`, :mod:`.term` and :mod:`.guard` in this order.
"""
