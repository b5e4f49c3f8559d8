"""launch.py WHEN PROGRAM ARGUMENTS: run a program, and set up the neighbour `first` or `last`.

`last` is just before the program's first print, by when its member runs.
"""

import runpy
import sys
from functools import cache

import setups

_, when, *sys.argv = sys.argv
set_up_once = cache(setups.set_up)


def set_up_and_print(*words, **options):
    set_up_once()
    print(*words, **options)


if when == "first":
    set_up_once()
runpy.run_path(sys.argv[0], {"print": set_up_and_print}, "__main__")
