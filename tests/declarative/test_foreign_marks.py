"""A comment of another language in a policy is named as the cause."""

import pytest

from rapid.declarative.errors import PolicyError
from rapid.declarative.policy import parse

RULE = "CREATE CONSTRAINT a AS SELECT * FROM shards CHECK load > 0"


@pytest.mark.parametrize(
    ("policy", "line", "told"),
    [
        (f"# the rules\n{RULE}", 1, "# is not SQL: begin a comment with --"),
        (f"-- it's #1\n# don't move\n{RULE}", 2, "# is not SQL"),
        (f"{RULE};\n{RULE} // never zero", 2, "// is not SQL"),
        (f"```sql\n{RULE}\n```", 1, "Markdown fence"),
        (f"{RULE} AND url = 'http://a#b' /* # */ AND", 1, "not valid SQL"),
    ],
)
def test_the_mark_is_named_unless_it_is_quoted(policy, line, told):
    with pytest.raises(PolicyError, match=told) as caught:
        parse(policy)
    assert caught.value.line == line
