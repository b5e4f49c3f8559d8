"""A list of shards gives the intended names, a warning that shows them, or a refusal with the cause."""

import argparse

import pytest

from rapid._tools.agent.command.shard_list import parse_shards
from rapid.cli import run


@pytest.mark.parametrize(
    ("text", "shards"),
    [
        *((text, 8) for text in ("8", " 8\r", '"8"', "8.0")),
        *((text, ["eu", "us"]) for text in ("eu,us", "eu, us,\n", "'eu,us'", '["eu", "us"]')),
        ("8,", ["8"]),
        ("01,2", ["01", "2"]),
        ("eu-1", ["eu-1"]),
        ("db[0],db[1]", ["db[0]", "db[1]"]),
        ('["New York", "0-3", 7]', ["New York", "0-3", "7"]),
    ],
)
def test_plain_lists_need_no_warning(text, shards):
    assert parse_shards(text, pytest.fail) == shards


@pytest.mark.parametrize(
    ("text", "shards"),
    [
        *((text, "eu|us") for text in ("eu us", "eu; us", "eu\r\nus", "['eu', 'us']", "[eu us]", "{eu,us}")),
        *((text, "0|1|2|3") for text in ("0-3", "0..3", "{0..3}", "[0-3]", "0 - 3", "0-2,3", "0 1 2 3")),
        ("0-1,7", "0|1|7"),
        ("08-10", "08|09|10"),
        ("0-8:4", "0|4|8"),
        ("'New York' Paris", "New York|Paris"),
        # these worked in version 0.2.0
        ("New York,Paris", "New York|Paris"),
        ("0-99,100-199", "0-99|100-199"),
        ("2024-01,2024-02", "2024-01|2024-02"),
    ],
)
def test_a_warning_shows_the_reading_of_other_lists(text, shards):
    warnings = []
    assert parse_shards(text, warnings.append) == shards.split("|")
    [warning] = warnings
    assert all(repr(name) in warning for name in shards.split("|"))


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        *((text, "not expanded") for text in ("shard-{0..3}", "node[1-4]", "0:3", "$SHARDS", "${SHARDS}")),
        *((text, "expected 1 to 4096") for text in ("", ",", "[]", "-1", "0-999999999999")),
        *((text, "flat JSON array") for text in ('{"eu": 1}', '[["eu"]]', '["eu", null]', '[""]')),
        ('["eu", "us"', "brackets"),
        ("eu eu", "twice"),
    ],
)
def test_a_refusal_names_the_cause(text, cause):
    with pytest.raises(ValueError, match=cause):
        parse_shards(text, lambda _: None)


@pytest.mark.parametrize("text", ["1-10,21-30", "0-3", "eu us, 'a'", "{a", "$HOME"])
def test_exact_shards_are_only_split_at_commas(text, capsys):
    run.configure(parser := argparse.ArgumentParser())
    arguments = parser.parse_args(["--name", "job", "--exact-shards", text, "true"])
    assert arguments.shards == [name.strip() for name in text.split(",")]
    assert not capsys.readouterr().err
