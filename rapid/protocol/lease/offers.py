"""The work that members offer. Offers travel in the metadata, so each view agrees on them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import NamedTuple

from rapid.overlay.member import Member

OFFERS = "rapid.work"
"""The metadata key of a member's offers. Applications never see it."""
OFFERS_LEVEL = 3
"""The first protocol level at which offers decide who gets an item."""
IDLE = {"rapid.exclusive": "no"}
"""The metadata of a member that does no exclusive work. Below ``OFFERS_LEVEL`` all others get items."""
LONGEST = 86400.0
"""The most seconds that an offer may announce, as a lease or as a hand-off."""


class Offer(NamedTuple):
    """A block of exclusive work that a member has entered."""

    kind: str
    """``"shards"`` or ``"singleton"``."""
    name: str
    """The name of the block."""
    lease: float
    """The member's ``settings.lease``."""
    items: str = ""
    """A fingerprint of the list of shards."""
    rule: str = ""
    """A fingerprint of an assignment that depends on the whole list. Only members with equal rules share
    work."""
    handoff: float = 0.0
    """Seconds for which the member may keep an item that a view has moved."""
    stateful: bool = False
    """Whether the block takes calls or state."""
    active: bool = True
    """False while the member hands off its items and takes no new ones."""
    declined: tuple[int, ...] = ()
    """Hashes of the items that keep failing on this member."""


def is_idle(member: Member) -> bool:
    """Return whether a member has announced that it does no exclusive work."""
    return IDLE.keys() <= member.metadata.keys()


def encode_offers(offers: Iterable[Offer]) -> str:
    """Return the offers as a metadata value: JSON rows without their trailing defaults."""
    import json  # a member without exclusive work does not load it

    rows = []
    for offer in sorted(set(offers)):
        row = list(offer)
        while row[-1] == Offer._field_defaults.get(Offer._fields[len(row) - 1]):
            row.pop()
        rows.append(row)
    return json.dumps(rows, separators=(",", ":"))


def read_offers(metadata: Mapping[str, str]) -> tuple[Offer, ...]:
    """Return the offers in a member's metadata. An invalid value offers nothing."""
    text = metadata.get(OFFERS)
    return () if text is None else _decode(text)


@lru_cache(maxsize=256)
def _decode(text: str) -> tuple[Offer, ...]:
    import json

    try:
        # a later version may append fields
        return tuple(_check(Offer(*row[: len(Offer._fields)])) for row in json.loads(text))
    except (ValueError, TypeError, KeyError, RecursionError):
        return ()


def _check(offer: Offer) -> Offer:
    texts = (offer.kind, offer.name, offer.items, offer.rule)
    if not (
        all(isinstance(text, str) for text in texts)
        and all(isinstance(number, int) for number in offer.declined)
        and 0 < offer.lease <= LONGEST
        and 0 <= offer.handoff <= LONGEST
    ):
        raise ValueError(offer)
    return offer._replace(declined=tuple(offer.declined))
