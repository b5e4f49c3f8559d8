"""Turns the members of a view into rows of the table ``members``."""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from logging import WARNING

from rapid._base.log import log
from rapid._member.parsing import parse_int, trim
from rapid.declarative.database import Database, quoted
from rapid.declarative.errors import DataError
from rapid.errors import SettingsError
from rapid.overlay.member import Member

AMBIGUOUS = re.compile(r"[+-]?[1-9]\d{0,2}\.\d{3}")
"""``1.000`` is one in some countries and a thousand in others."""
LARGEST = 2**53


class MemberRows:
    """Reads the columns of ``members`` from metadata, and warns once of each value that it cannot use.

    Args:
        columns: The default of each column. Its type says whether the column holds integers or text.
    """

    def __init__(self, columns: Mapping[str, int | str]) -> None:
        for name, default in columns.items():
            if not isinstance(default, int | str):
                raise SettingsError(
                    "columns", f"expected an integer or a string as the default of {name!r}, got {default!r}"
                )
        self._defaults = dict(columns)
        self._warned: set[tuple[str, ...]] = set()

    def find_columns(self, db: Database) -> list[str]:
        """Return the quoted names of ``member`` and the other columns. Raises :class:`DataError`."""
        table = db.describe("members")
        known = {name.lower(): name for name in table.columns} if table else {}
        wanted = ["member", *self._defaults]
        if missing := [name for name in wanted if name.lower() not in known]:
            raise DataError(f"expected a table members with the column {missing[0]!r}")
        return [quoted(known[name.lower()]) for name in wanted]

    def write(self, db: Database, members: Sequence[Member]) -> list[tuple[str]]:
        """Insert or update each member's row in ``members``. Return the keys of the stale rows, undeleted."""
        names = self.find_columns(db)
        rows = {str(m.endpoint): [self._read(m, name) for name in self._defaults] for m in members}
        self._warned = {key for key in self._warned if key[0] in rows or not key[0]}
        present = {member for (member,) in db.execute("SELECT member FROM members")}
        # members that stay keep their row, since deleting it could change the rows that refer to it
        if updates := ", ".join(f"{name} = ?" for name in names[1:]):
            staying = [(*row, member) for member, row in rows.items() if member in present]
            db.executemany(f"UPDATE members SET {updates} WHERE member = ?", staying)
        db.executemany(
            f"INSERT INTO members ({', '.join(names)}) VALUES ({', '.join('?' * len(names))})",
            [(member, *row) for member, row in rows.items() if member not in present],
        )
        return [(member,) for member in present - rows.keys()]

    def _read(self, member: Member, column: str) -> int | str:
        default, text = self._defaults[column], member.metadata.get(column)
        if text is None or isinstance(default, str):
            return default if text is None else text
        if (number := _parse_integer(text)) is not None:
            return number
        # one member's mistake must not keep all others from being placed
        if self._is_new(str(member.endpoint), column, text):
            log.report(
                WARNING,
                "a member's metadata is not a whole number, so placement uses the default",
                endpoint=str(member.endpoint),
                key=column,
                value=text[:100],
                default=default,
            )
        return default

    def warn_of_unfilled(self, db: Database, used: Collection[str], members: Iterable[Member]) -> None:
        """Warn if the policy reads a column of ``members`` that is not set up to be filled from metadata.

        The warning needs a sign of a mistake: the column has NULLs, or a metadata key has its name.
        """
        keys = {key.lower() for member in members for key in member.metadata}
        filled = {"member", *map(str.lower, self._defaults)}
        for column in sorted(column for column in used if column.lower() not in filled):
            nulls = db.execute(f"SELECT 1 FROM members WHERE {quoted(column)} IS NULL LIMIT 1")
            if (nulls or column.lower() in keys) and self._is_new("", column):
                log.report(
                    WARNING,
                    "the policy reads a column of members that metadata does not fill: add it to columns",
                    column=column,
                )

    def _is_new(self, *key: str) -> bool:
        is_new = key not in self._warned
        self._warned.add(key)
        return is_new


def _parse_integer(text: str) -> int | None:
    """Return the integer that ``"40"``, ``" 40 "`` or ``"40.0"`` spells; None for other text."""
    try:
        number = parse_int(text)
    except ValueError:
        return None
    return number if abs(number) < LARGEST and not AMBIGUOUS.fullmatch(trim(text)) else None
