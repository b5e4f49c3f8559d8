"""Tells the address of a member from a key, which may look the same, as ``"user:42"`` does."""

from collections.abc import Iterable

from rapid.overlay.member import Endpoint, Member
from rapid.views.view import View

REMEMBERED = 10_000
"""How many addresses of former members are kept at least."""


class Addresses:
    """The addresses of the current members and of former ones. One thread adds them, and any may read."""

    def __init__(self) -> None:
        self._by_text: dict[str, Endpoint] = {}

    def add(self, members: Iterable[Member], view: View) -> None:
        """Record members that have joined ``view``."""
        self._by_text.update(_index(members))
        if len(self._by_text) > view.size + 2 * REMEMBERED:
            former = [(text, endpoint) for text, endpoint in self._by_text.items() if endpoint not in view]
            self._by_text = dict(former[-REMEMBERED:]) | _index(view.members)

    def find(self, key: object) -> Endpoint | None:
        """Return the address that ``key`` stands for, or None if it is a key."""
        match key:
            case str():
                return self._by_text.get(key.strip())
            case Endpoint():
                return key
            case (str() as host, int() as port):
                return self._by_text.get(str(Endpoint(host, port)))
        return None


def _index(members: Iterable[Member]) -> dict[str, Endpoint]:
    return {str(member.endpoint): member.endpoint for member in members}
