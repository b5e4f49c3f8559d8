"""A list of shards gives the intended names or a refusal with the cause."""

import argparse

import pytest

from rapid._tools.agent.command.shard_list import parse_shards
from rapid.cli import run


@pytest.mark.parametrize(
    ("text", "shards"),
    [
        *((text, 8) for text in ("8", " 8\r")),
        *((text, ["eu", "us"]) for text in ("eu,us", "eu, us,\n", "eu us", "eu\r\nus", '["eu", "us"]')),
        ("8,", ["8"]),
        ("01,2", ["01", "2"]),
        ("eu-1", ["eu-1"]),
        ("0-3", ["0", "1", "2", "3"]),
        ("08-10", ["08", "09", "10"]),
        ('["New York", "0-3", 7]', ["New York", "0-3", "7"]),
    ],
)
def test_counts_ranges_and_names(text, shards):
    assert parse_shards(text) == shards


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        *(
            (text, "--exact-shards")
            for text in ("shard-{0..3}", "node[1-4]", "0:3", "$SHARDS", "0..3", "8.0")
        ),
        *((text, "--exact-shards") for text in ("1-10,21-30", "1-10,11-20", "0-3,7", "2024-01", "0 - 3")),
        *((text, "--exact-shards") for text in ("New York,Paris", "eu;us", '"8"', "'eu,us'", '{"eu": 1}')),
        *((text, "expected 1 to 4096") for text in ("", ",", "[]", "-1", "0-999999999999")),
        *((text, "flat JSON array") for text in ('[["eu"]]', '["eu", null]', '[""]')),
        ('["eu", "us"', "not a JSON array"),
        ("eu eu", "twice"),
    ],
)
def test_a_refusal_names_the_cause(text, cause):
    with pytest.raises(ValueError, match=cause):
        parse_shards(text)


@pytest.mark.parametrize("text", ["1-10,21-30", "0-3", "eu us, 'a'", "{a", "$HOME"])
def test_exact_shards_are_only_split_at_commas(text, capsys):
    run.configure(parser := argparse.ArgumentParser())
    arguments = parser.parse_args(["--name", "job", "--exact-shards", text, "true"])
    assert arguments.shards == [name.strip() for name in text.split(",")]
    assert not capsys.readouterr().err
