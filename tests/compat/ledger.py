"""Accounts for every test of a release: it ran, or it is listed with a reason.

The total comes from pytest's collection of the untouched release, and the tests that ran come from pytest's
reports. Neither depends on the code that removes tests, so a test that this code loses is noticed.
"""

from collections import Counter
from typing import NamedTuple

from .roll_call import BROKEN

PRIVATE, EXCEPTED, OWN = "use private names", "are in behaviour.toml", "are long or skip themselves"


class Ledger(NamedTuple):
    ran: list[str]
    listed: dict[str, tuple[str, str]]
    """The group and the reason of each test that did not run."""
    lost: list[str]
    """The tests that did not run, for no known reason."""

    def summarize(self):
        groups = Counter(group for group, _ in self.listed.values())
        parts = [f"{len(self.ran)} run", *(f"{groups[each]} {each}" for each in (PRIVATE, EXCEPTED, OWN))]
        total = len(self.ran) + len(self.listed) + len(self.lost)
        return f"of {total} tests, {', '.join(parts)}, {len(self.lost)} are lost"

    def format_list(self):
        return "".join(f"{test}: {reason}\n" for test, (_, reason) in sorted(self.listed.items()))


def account(release, present, private, excepted):
    """Sort the tests of a release by their fate.

    Args:
        release: The roll call of the untouched release, as ``roll_call.py`` writes it.
        present: That of the run against the present library.
        private: The private name for which each function or class was removed.
        excepted: The reasons of ``behaviour.toml``, by a path or by the beginning of an id.
    """
    ledger = Ledger([], {}, [])
    for test, own in release.items():
        file = test.partition("::")[0]
        # pruning removes a whole class, and all cases of a function
        statement = "::".join(test.partition("[")[0].split("::")[:2])
        if present.get(test, "absent") is None:
            ledger.ran.append(test)
        elif reason := next((why for entry, why in excepted.items() if covers(entry, test)), None):
            ledger.listed[test] = EXCEPTED, reason
        elif statement in private:
            ledger.listed[test] = PRIVATE, f"uses {private[statement]}"
        elif (reason := own or present.get(test) or present.get(file)) and reason != BROKEN:
            ledger.listed[test] = OWN, reason
        else:
            ledger.lost.append(test)
    return ledger


def covers(entry, test):
    """Return whether pytest's ``--deselect``, or for a path its ``--ignore``, takes this test."""
    if "::" in entry:
        return test.startswith(entry)
    return f"{test.partition('::')[0]}/".startswith(f"{entry}/")
