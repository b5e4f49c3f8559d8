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
        SEEDS.replace("\n", "\r\n").encode(),
        SEEDS.replace("\n", "\r").encode(),
        b"a:1, [::1]:2,",
        b"\ta:1,\n\n  [::1]:2\xc2\xa0\n",
        b"a:1\n\xef\xbb\xbf[::1]:2\n",
        b'\xef\xbb\xbf# racks\r\n[\n  "a:1",\n  "[::1]:2"\n]\n',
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
        *((SEEDS.encode(name), "save the file as UTF-8") for name in ("utf-16", "utf-32", "latin-1")),
        *(("a:1".encode(name), "save the file as UTF-8") for name in ("utf-16-le", "utf-16-be")),
        (b"a:1;b:1", "not a list"),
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
        "10.0.0.1\tNone\t[fd00::1]\r\n",
        "10.0.0.1\nnull\n<none>\nfd00::1",
        '[\n  [\n    "10.0.0.1"\n  ],\n  [],\n  ["fd00::1"]\n]',
    ],
)
async def test_what_tools_print(output):
    assert await printing(output) == [Endpoint("10.0.0.1", 1), Endpoint("fd00::1", 1)]


@pytest.mark.parametrize(
    ("output", "cause"),
    [
        ('[{"ip": "10.0.0.1"}]', "found a JSON object"),
        ('{"ips": ["10.0.0.1"]}', "found a JSON object"),
        ('["10.0.0.1", 7400]', "item 2: '7400' is neither"),
        ('["10.0.0.1",\n"10.0.0.2"', "not one whole JSON array: .* line 2"),
        ('["10.0.0.1"]\n["fd00::1"]', "not one whole JSON array"),
        ("[", "not one whole JSON array"),
        ("[" * 100_000, "not one whole JSON array"),
        ("[10.0.0.1 10.0.0.2]", "invalid host"),
        ("['10.0.0.1']", "line 1: .* or a JSON array"),
        ('"10.0.0.1"', "without quotation marks"),
        ("- 10.0.0.1", "line 1: found '-'"),
        ("```\n10.0.0.1\n```", "line 1: found '```'"),
        ("\x1b[0;32m10.0.0.1\x1b[0m", "line 1: found"),
        ("ZONE NAME\neu node", "line 1: 'NAME' is the heading"),
        ("\nINTERNAL_IP\n10.0.0.1", "line 2: 'INTERNAL_IP' is the heading"),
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
