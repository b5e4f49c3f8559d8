"""Text as people write it, and seed files as their editors save them."""

import pytest

from rapid import Endpoint, EndpointError, SettingsError, discovery
from rapid._member.parsing import parse_duration

SEEDS = "# Zürich\na:1\n[::1]:2  # second\n"


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("2", 2),
        ("1e3", 1000),
        ("100ms", 0.1),
        ("1.5 s", 1.5),
        ("2M", 120),
        ("1h 30min", 5400),
        ("250us", 25e-5),
    ],
)
def test_durations(text, seconds):
    assert parse_duration(text) == seconds


@pytest.mark.parametrize("text", ["", "ms", "1m30", "1,5", "-1s", "1 s x", "1y"])
def test_invalid_durations(text):
    with pytest.raises(ValueError, match="expected a number of seconds"):
        parse_duration(text)


@pytest.mark.parametrize(
    "data",
    [
        SEEDS.encode("utf-8-sig"),
        SEEDS.encode("utf-16"),
        SEEDS.encode("utf-16-be"),
        SEEDS.encode("latin-1"),
        SEEDS.replace("\n", "\r\n").encode(),
        SEEDS.replace("\n", "\r").encode() + b"\x1a",
        b"a:1, [::1]:2,",
        b"\t'a:1',\n\n  \"[::1]:2\"\xc2\xa0\n",
        b"a:1\n\xef\xbb\xbf[::1]:2\n",
        b'[\n  "a:1",\n  "[::1]:2"\n]\n',
    ],
)
async def test_spellings_of_a_seed_file(tmp_path, data):
    (tmp_path / "seeds").write_bytes(data)
    assert await discovery.file(tmp_path / "seeds")() == [Endpoint("a", 1), Endpoint("::1", 2)]


@pytest.mark.parametrize(
    ("data", "error"),
    [
        (b"a:1\nb\n", "seeds, line 2: invalid address 'b'"),
        (b"a:1\nhttp://b:1\n", "seeds, line 2: .* not a URL"),
        (b"a:1\nz\xfcrich:1\n", "seeds, line 2: not UTF-8"),
        (b"a:1\n" * (1 << 19), "more than 1048576 bytes"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_an_unusable_seed_file_names_the_cause(tmp_path, data, error):
    (tmp_path / "seeds").write_bytes(data)
    with pytest.raises(EndpointError, match=error):
        await discovery.file(tmp_path / "seeds")()


def test_an_empty_path_is_refused():
    with pytest.raises(SettingsError, match="'' is not a path"):
        discovery.file("")


def printing(output):
    return discovery.command(["printf", "%s", output], port=1)()


@pytest.mark.parametrize(
    "output",
    [
        '["10.0.0.1", "fd00::1", null]',
        "['10.0.0.1', 'fd00::1', None]",
        "('10.0.0.1', '[fd00::1]:1')",
        "[10.0.0.1:1 [fd00::1]:1]",
        "10.0.0.1\nNone\n<none>\nfd00::1",
        '[\n  [\n    "10.0.0.1"\n  ],\n  [],\n  ["fd00::1"]\n]',
        '["10.0.0.1"]\n["fd00::1"]',
        '```json\n["10.0.0.1", "fd00::1"]\n```',
        "---\n- - 10.0.0.1\n- 'fd00::1'\n- null",
        "INTERNAL_IP\n10.0.0.1\nfd00::1",
        '\x1b[0;32m"10.0.0.1"\x1b[0m\n`fd00::1`',
    ],
)
async def test_what_tools_print(output):
    assert await printing(output) == [Endpoint("10.0.0.1", 1), Endpoint("fd00::1", 1)]


@pytest.mark.parametrize(
    ("output", "cause"),
    [
        ('[{"ip": "10.0.0.1"}]', "line 1: found a JSON"),
        ("- ip: 10.0.0.1", "line 1: found a JSON"),
        ("NAME IP\nnode 10.0.0.1", "line 1: found the header"),
        ('["10.0.0.1",\n"10.0.0.2"', "cut off"),
        ("10.0.0.1 7400", "'7400' is neither"),
        ("a\nip=10.0.0.1", "line 2: .* punctuation"),
        ("node[1-3]", "invalid host"),
        ("[" + ":" * 100_000 + "x[", "invalid"),
    ],
    ids=lambda value: value[:20],
)
async def test_other_output_is_refused_with_its_cause(output, cause):
    with pytest.raises(EndpointError, match=cause):
        await printing(output)
