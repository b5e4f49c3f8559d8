"""Which functions count as changed."""

from .changed import changed_functions

BEFORE = "def same(): return 1\nclass A:\n    def edited(self): return 1\n    def gone(self): pass\n"
AFTER = "# moved\ndef same():\n    return 1\ndef new(): pass\nclass A:\n    def edited(self): return 2\n"


def test_new_and_edited_functions_count_and_comments_and_layout_do_not():
    assert changed_functions(BEFORE, AFTER) == ["x_new", "xǁAǁedited"]
