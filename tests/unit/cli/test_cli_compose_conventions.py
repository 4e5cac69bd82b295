"""The conventions that ``sextant compose`` shares with the other commands: help, examples, aliases and ``-o json``."""

import contextlib
import json
import shlex
from types import SimpleNamespace

import click
import pytest

from sextant._tools.cli.compose import parsing
from sextant._tools.cli.compose.syntax import compose as group
from sextant._tools.cli.main import cli
from sextant._tools.compose.commands import listing
from sextant._tools.compose.formatting import publisher
from tests.support.cli_runner import CliRunner

VERBS = [name for name, command in group.commands.items() if not command.hidden]


@pytest.fixture(autouse=True)
def _own_data_dir(tmp_path, monkeypatch):
    monkeypatch.setenv("SEXTANT_DATA_DIR", str(tmp_path / "data"))


@pytest.fixture
def parsed(monkeypatch):
    """The options of each command that would have run."""
    calls = []
    monkeypatch.setattr(parsing, "run_command", lambda _command, _settings, options: calls.append(options))
    return calls


def compose(line):
    return CliRunner().invoke(cli, ["compose", *shlex.split(line)])


def test_summaries_are_whole():
    listed = " ".join(compose("help").stdout.split())
    for verb in VERBS:
        assert f"{verb} {group.commands[verb].help.splitlines()[0]}" in listed


@pytest.mark.parametrize("verb", VERBS)
def test_help_has_examples_that_parse(verb, parsed):
    text = compose(f"help {verb}").stdout
    assert text == compose(f"{verb} --help").stdout
    examples = text.partition("Examples:\n")[2].partition("\n\n")[0].splitlines()
    for example in examples:
        assert example.split()[:3] == ["sextant", "compose", verb]
        compose(example.strip().removeprefix("sextant compose "))
    assert len(parsed) == len(examples) > 0


def test_list_is_ls():
    assert group.get_command(click.Context(group), "list") is group.commands["ls"]


@pytest.mark.parametrize("verb", ["ps", "ls", "images", "volumes", "stats", "version", "events"])
def test_output_json_is_composes_own_flag(verb, parsed):
    for flags in ("--json" if verb == "events" else "--format json", "-o json", "--output=json", ""):
        compose(f"{verb} {flags}")
    own, short, long, plain = parsed
    assert own == short == long != plain


@pytest.mark.parametrize("line", ["ps -q", "ps --services", "ps --format table", "version --short"])
def test_output_json_refuses_another_form(line, parsed):
    assert "are incompatible" in compose(f"{line} -o json").stderr
    assert parsed == []


def test_top_prints_a_line_of_json_for_each_process(monkeypatch):
    container = SimpleNamespace(service="web", number=1, state="running", path="/containers/a")
    engine = SimpleNamespace(get=lambda _: {"Titles": ["PID", "CMD"], "Processes": [["7", "sleep 9"]]})
    project = SimpleNamespace(containers=lambda *_, **__: [container], engine=engine)
    monkeypatch.setattr(listing, "open_containers", lambda *_: SimpleNamespace(project=project))
    assert json.loads(compose("top -o json").stdout) == {"Service": "web", "Replica": "1", "PID": "7", "CMD": "sleep 9"}
    assert compose("top").stdout.split() == ["SERVICE", "#", "PID", "CMD", "web", "1", "7", "sleep", "9"]


def test_port_prints_its_publisher_as_json(monkeypatch):
    port = publisher("127.0.0.1", 80, 8080, "tcp")
    backend = SimpleNamespace(ports=lambda _: [port])
    monkeypatch.setattr(listing, "open_project", lambda *_: contextlib.nullcontext(backend))
    monkeypatch.setattr(listing, "running_container", lambda *_: None)
    assert json.loads(compose("port -o json web 80").stdout) == port
    assert compose("port web 80").stdout == "127.0.0.1:8080\n"
