"""Each usual spelling of an option gives the result of the clean one, or a message that names the cause."""

import argparse
import os

import pytest

from rapid import Cluster, Endpoint, EndpointError, Settings, SettingsError, discovery
from rapid._tools.agent.agent_config import AgentConfig, configured
from rapid.cli.agent import configure, given


@pytest.fixture
def read(tmp_path, monkeypatch, capsys):
    """A function that reads arguments, variables and a file, and returns the result and the warnings."""
    for name in [name for name in os.environ if name.startswith("RAPID_")]:
        monkeypatch.delenv(name)

    def read(*arguments, file=None, **variables):
        if file is not None:
            path = tmp_path / "agent.toml"
            path.write_bytes(file if isinstance(file, bytes) else file.encode())
            arguments += ("--config", str(path))
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        parser = argparse.ArgumentParser()
        configure(parser)
        args = parser.parse_args(arguments)
        return configured(given(args), args.config), capsys.readouterr().err

    return read


FILE = """listen = "a:1"
seeds = ["b:1", "c:1"]
bootstrap_expect = 3
merge = true
admin = "7480"
[metadata]
city = "Zürich"
version = "1.10"
[settings]
base = "wan"
probe_timeout = 0.5
"""
CLEAN = AgentConfig(
    listen="a:1",
    seeds=("b:1", "c:1"),
    bootstrap_expect=3,
    merge=True,
    admin="7480",
    metadata={"city": "Zürich", "version": "1.10"},
    settings={"base": "wan", "probe_timeout": 0.5},
)
VARIABLES = {
    "RAPID_LISTEN": "a:1",
    "RAPID_SEEDS": "b:1,c:1",
    "RAPID_BOOTSTRAP_EXPECT": "3",
    "RAPID_MERGE": "true",
    "RAPID_ADMIN": "7480",
    "RAPID_METADATA": "city=Zürich,version=1.10",
    "RAPID_SETTINGS": "wan,probe_timeout=0.5",
}


@pytest.mark.parametrize(
    "file",
    [
        FILE,
        "\ufeff" + FILE,
        FILE.replace("\n", "\r\n"),
        FILE.replace("\n", "\r"),
        "# the agent\n\n" + FILE.replace("\n", "  # why\n\n"),
        FILE.replace('"7480"', "7480").replace('"1.10"', "1.10"),
        FILE.replace("= 3", '= "3"').replace("true", '"Yes"'),
        FILE.replace("0.5", '"500ms"').replace('"wan"', '"WAN"'),
        FILE.replace('["b:1", "c:1"]', '"b:1, c:1,"'),
        FILE.replace('"c:1"', '" c:1 ", "",').replace('"a:1"', '"a:1 "'),
        FILE.replace("bootstrap_expect", "Bootstrap-Expect").replace("probe_timeout", "probe-timeout"),
    ],
    ids=lambda _: "",
)
def test_spellings_of_the_file(read, file):
    assert read(file=file) == (CLEAN, "")


@pytest.mark.parametrize("form", ["{}", "{}\r", " {} ", "{}\n", "\ufeff{}", "{}\u00a0"])
def test_spellings_of_all_variables(read, form):
    assert read(**{name: form.format(value) for name, value in VARIABLES.items()}) == (CLEAN, "")


@pytest.mark.parametrize(
    "changed",
    [
        {"RAPID_SEEDS": "b:1 c:1"},
        {"RAPID_SEEDS": "b:1, c:1,"},
        {"RAPID_SEEDS": '["b:1", "c:1"]'},
        {"RAPID_METADATA": "city=Zürich, version=1.10,"},
        {"RAPID_METADATA": "city=Zürich\r\nversion=1.10\r\n"},
        {"RAPID_METADATA": "city=Zürich", "RAPID_METADATA__VERSION": "1.10"},
        {"RAPID_SETTINGS": "wan", "RAPID_SETTINGS__PROBE_TIMEOUT": "500 ms", "RAPID_SETTINGS__LEASE": ""},
        {"RAPID_CONFIG": "", "RAPID_ADVERTISE": "", "RAPID_VOTES": " ", "RAPID_SEED_FILE": ""},
        {"RAPID_PORT": "tcp://a:1", "RAPID_SEEDS_SERVICE_HOST": "a", "RAPID_ADMIN_PORT_7480_TCP_ADDR": "a"},
    ],
)
def test_spellings_of_single_variables(read, changed):
    assert read(**VARIABLES | changed) == (CLEAN, "")


def test_spellings_of_arguments(read):
    found = read(
        *(
            "--listen",
            "a:1\r",
            "--seed",
            "b:1,c:1,",
            "--bootstrap-expect",
            " 3",
            "--merge",
            "--admin",
            "7480",
        ),
        *("--metadata", "city=Zürich", "--metadata", "version=1.10"),
        *("--settings", "WAN", "--set", "probe-timeout = 500ms"),
    )
    assert found == (CLEAN, "")


def test_durations_of_arguments(read):
    found, _ = read("--join-timeout", "1m30s", "--set", "lease=4s,probe_timeout=.25")
    assert found.as_settings() == Settings.lan(join_timeout=90, lease=4, probe_timeout=0.25)


def test_an_empty_variable_leaves_the_value_of_the_file(read):
    assert read(file=FILE, **dict.fromkeys(VARIABLES, "")) == (CLEAN, "")


def test_values_of_the_file_that_are_not_text(read):
    found, _ = read(file="[metadata]\nweight = 2\nssd = true\nsince = 2020-01-02\napp.tier = 'web'\n")
    assert found.metadata == {"weight": "2", "ssd": "true", "since": "2020-01-02", "app.tier": "web"}


@pytest.mark.parametrize("url", ["http://127.0.0.1:7480/", "HTTP://127.0.0.1:7480", "127.0.0.1:7480/"])
def test_the_admin_url_as_printed(read, url):
    assert read("--admin", url)[0].admin_at() == Endpoint("127.0.0.1", 7480)


@pytest.mark.parametrize(
    ("arguments", "sources", "warning"),
    [
        ((), {"RAPID_JOIN_TIMEOUT": "9"}, "did you mean RAPID_SETTINGS__JOIN_TIMEOUT?"),
        ((), {"RAPID_METADATA_ZONE": "a"}, "did you mean RAPID_METADATA?"),
        (("--config", ""), {}, "config: the argument is empty"),
        ((), {"file": ""}, "agent.toml sets no option"),
        ((), {"file": "cluster_name = 'a'", "RAPID_CLUSTER_NAME": ""}, "overrides the value in"),
        (("--seed", "b:1"), {"RAPID_SEED_DNS": "c:1"}, "seed_dns (RAPID_SEED_DNS) is ignored: seeds"),
        (("--seed-file", "x", "--seed-file", "y"), {}, "--seed-file x is ignored"),
    ],
)
def test_ignored_input_is_reported(read, arguments, sources, warning):
    _, warned = read(*arguments, **sources)
    assert warning in warned
    assert warned.count("\n") == 1


@pytest.mark.parametrize(
    ("sources", "named"),
    [
        ({"RAPID_SEED": "b:1"}, "RAPID_SEED is not an option; did you mean RAPID_SEEDS"),
        ({"RAPID_PEERS": "b:1"}, "did you mean RAPID_SEEDS"),
        ({"RAPID_SEEDS__0": "b:1"}, "did you mean RAPID_SEEDS"),
        ({"RAPID_SEEDS": ""}, "RAPID_SEEDS"),
        ({"RAPID_SEEDS": ","}, "RAPID_SEEDS"),
        ({"RAPID_SEED_DNS": ""}, "RAPID_SEED_DNS"),
        ({"file": "seed_file = ''"}, "agent.toml"),
    ],
)
def test_seeds_that_were_meant_but_are_missing_are_an_error(read, sources, named):
    with pytest.raises(SettingsError, match=f"no value.*{named}"):
        read(**sources)
    assert read("--seed", "c:1")[0].seeds == ("c:1",)


@pytest.mark.parametrize("end", ["\n", "\r", "\r\n"])
def test_free_text_loses_the_end_of_its_line(read, end):
    found, warned = read(
        "--metadata", f"x=a{end}", RAPID_CLUSTER_NAME=f"a b{end}", RAPID_METADATA__Y=f"a{end}"
    )
    assert (found.cluster_name, found.metadata, warned) == ("a b", {"x": "a", "y": "a"}, "")


@pytest.mark.parametrize("name", ["RAPID_CLUSTER_NAME", "RAPID_METADATA__Y"])
@pytest.mark.parametrize("typed", ["a ", " a", "\ufeffa", "a\u200b", '"a"', "\u201ca\u201d"])
def test_free_text_with_doubtful_ends_is_refused(read, name, typed):
    with pytest.raises(SettingsError, match=f"remove .*{name}"):
        read(**{name: typed})


@pytest.mark.parametrize("name", [*VARIABLES, "RAPID_STATE", "RAPID_CONFIG"])
def test_quotation_marks_around_a_variable_are_refused(read, name):
    with pytest.raises(SettingsError, match=name):
        read(**{name: f'"{VARIABLES.get(name, "path")}"'})


def test_the_file_gives_exact_names(read):
    found, warned = read(file="""cluster_name = "orders "\nstate = "'s'"\nmetadata.note = '"a"'""")
    assert (found.cluster_name, found.state, found.metadata, warned) == (
        "orders ",
        "'s'",
        {"note": '"a"'},
        "",
    )


def test_a_state_file_that_has_the_typed_path_is_not_passed_over(read, tmp_path):
    clean, typed = tmp_path / "state", tmp_path / "state\n"
    assert read(RAPID_STATE=str(typed)) == (AgentConfig(state=str(clean)), "")
    typed.touch()
    with pytest.raises(SettingsError, match="rename the file"):
        read()


def test_a_value_may_contain_commas(read):
    found, warned = read("--metadata", "role=cache,zone=a", "--metadata", "tags=x,y")
    assert found.metadata == {"role": "cache,zone=a", "tags": "x,y"}
    assert "'role' has the single value 'cache,zone=a'" in warned
    assert "tags" not in warned


@pytest.mark.parametrize(
    ("arguments", "sources", "error"),
    [
        (("--tls-ca", ""), {}, "tls_ca: the argument is empty"),
        (("--seed-file", ""), {}, "seed_file: the argument is empty"),
        ((), {"RAPID_TLS_CA": ""}, "tls_ca: no value"),
        ((), {"RAPID_STATE": ""}, "state: no value"),
        (("--seed-command", "a | b"), {}, "needs a shell"),
        (("--seed", ","), {}, "seeds: the argument is empty"),
        (("--seed", "http://b:1"), {}, "not a URL"),
        (("--seed", "b:1:2"), {}, "with a single port"),
        (("--seed-dns", "b:1,c:1"), {}, "not a list"),
        (("--advertise", "$(POD_IP):1"), {}, "a placeholder"),
        ((), {"RAPID_SETTINGS__LEASE": "0,5"}, r"decimal point.*\(RAPID_SETTINGS__LEASE\)"),
        (("--set", "lease=5 fortnights"), {}, "a number of seconds"),
        ((), {"file": FILE.encode("latin-1")}, "line 7: not UTF-8"),
        ((), {"file": FILE.encode("utf-16")}, "save the file as UTF-8"),
        ((), {"file": "listen = 'a:1'".encode("utf-16-le")}, "save the file as UTF-8"),
        ((), {"file": "seeds = b:1\n"}, "not valid TOML: .*line 1, column 9"),
        ((), {"RAPID_METADATA": "role = cache"}, "without spaces"),
        ((), {"RAPID_METADATA": "role=cache zone=a"}, "separate pairs by commas"),
        ((), {"RAPID_METADATA": "role=a,role=b"}, "twice"),
        ((), {"RAPID_METADATA": '{"query": "a=b"}'}, "expected KEY=VALUE"),
        ((), {"file": "#" * (1 << 21)}, "larger than"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_refusal_names_the_cause(read, arguments, sources, error):
    with pytest.raises(SettingsError, match=error):
        read("--listen", "127.0.0.1:0", *arguments, **sources)[0].cluster()


@pytest.mark.parametrize(
    ("arguments", "sources"),
    [
        (("--seed-command", "echo 'b c:2'"), {}),
        ((), {"RAPID_SEED_COMMAND": '["echo", "b c:2"]\r'}),
        ((), {"file": "seed_command = ['echo', 'b c:2']"}),
    ],
)
async def test_a_seed_command_defaults_to_the_own_port(read, arguments, sources):
    found, _ = read("--listen", "a:1", *arguments, **sources)
    assert await found.arguments({})["seeds"]() == [Endpoint("b", 1), Endpoint("c", 2)]


@pytest.mark.parametrize("source", ["flag", "variable"])
async def test_a_seed_directory_finds_the_workers_that_have_registered(read, tmp_path, source):
    path = tmp_path / "members"
    arguments = ("--seed-directory", str(path)) if source == "flag" else ()
    found, _ = read(
        "--listen",
        "127.0.0.1:0",
        "--no-vote",
        *arguments,
        **({} if arguments else {"RAPID_SEED_DIRECTORY": str(path)}),
    )
    async with Cluster("127.0.0.1:0", seeds=discovery.directory(path)) as worker, found.cluster() as agent:
        assert agent.view.cluster_id == worker.view.cluster_id
    with pytest.raises(EndpointError, match="--seed-directory"):
        await discovery.file(path)()


def test_the_error_about_a_quoted_name_shows_how_to_keep_the_marks(read, monkeypatch):
    with pytest.raises(SettingsError, match="TOML file") as refused:
        read(RAPID_CLUSTER_NAME='"shop"')
    monkeypatch.delenv("RAPID_CLUSTER_NAME")
    spelling = refused.value.problem.partition("as in ")[2].split()[0]
    assert read(file=f"cluster_name = {spelling}")[0].cluster_name == '"shop"'
