"""Text as people write it, and seed files as their editors save them."""

import pytest

from rapid import Endpoint, EndpointError, SettingsError, discovery
from rapid.parsing import parse_duration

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
