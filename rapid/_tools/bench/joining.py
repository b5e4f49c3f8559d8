"""How the members of a benchmark find each other, and whether they encrypt: ``--seeds`` and ``--encrypt``."""

from collections.abc import Mapping
from dataclasses import dataclass

ALL, WITNESS = "all", "witness"
_LISTS = {"all_seeds": ALL, "witness": WITNESS}
OPTIONS = ("seeds", *_LISTS, "encrypt")
"""The names among the stored options of a run, whose values must be numbers. A default is not stored."""


@dataclass(frozen=True, slots=True)
class Joining:
    """The set-up of a cluster. ``seeds`` is a number, or ``ALL`` or ``WITNESS`` to list every member."""

    seeds: int | str = 1
    encrypt: bool = False

    @classmethod
    def of(cls, options: Mapping[str, float]) -> Joining:
        """Return the set-up of a run with these options."""
        lists = [kind for name, kind in _LISTS.items() if name in options]
        return cls(lists[0] if lists else int(options.get("seeds", 1)), "encrypt" in options)

    @property
    def is_default(self) -> bool:
        """Whether the members join one running seed, without encryption."""
        return self == Joining()

    def as_options(self) -> dict[str, float]:
        """Return the options to store with a run, which keep it apart from runs with another set-up."""
        options = {name: 1.0 for name, kind in _LISTS.items() if kind == self.seeds}
        if not options and self.seeds != 1:
            options["seeds"] = float(self.seeds)
        return options | ({"encrypt": 1.0} if self.encrypt else {})

    def list_arguments(self) -> list[str]:
        """Return the arguments of ``rapid bench run`` that ask for this set-up."""
        arguments = [] if self.seeds == 1 else [f"--seeds={self.seeds}"]
        return [*arguments, "--encrypt"] if self.encrypt else arguments

    def list_rapid_options(self, voters: int) -> list[str]:
        """Return the options that the manual recommends for these seeds. With 0 ``voters``, all vote."""
        expected = min(self.seeds, voters or self.seeds) // 2 + 1 if isinstance(self.seeds, int) else 3
        founding = "--witness" if self.seeds == WITNESS else f"--bootstrap-expect={expected}"
        return [] if self.seeds == 1 else ["--cluster-name=bench", founding]

    def list_notes(self) -> list[str]:
        """Return the words for each difference from the default."""
        seeds = {ALL: "all as seeds", WITNESS: "witness"}.get(str(self.seeds), f"{self.seeds} seeds")
        notes = [] if self.seeds == 1 else [seeds]
        return [*notes, "encrypted"] if self.encrypt else notes
