"""The command itself: help, mistakes, exit codes, durations, and what it costs to start."""

import re
import subprocess
import sys

import click
import pytest

from sextant._tools.cli import main
from sextant._tools.cli.durations import parse_duration
from sextant._tools.cli.linux_only import PORTABLE_VERBS, is_linux
from sextant._tools.cli.main import COMMANDS, wants_traceback
from sextant._tools.cli.options import ResourceCommand


@pytest.mark.slow
@pytest.mark.parametrize("name", list(COMMANDS) if is_linux() else sorted(PORTABLE_VERBS))
def test_every_command_helps_with_examples(cli, name):
    result = cli(name, "--help")
    assert result.code == 0
    assert "Example" in result.out


def test_help_describes_the_main_commands_and_names_each_other_once(cli):
    sections = {text.partition(":\n")[0]: text.partition(":\n")[2] for text in cli("--help").out.split("\n\n")}
    described = re.findall(r"^  (\S+)", sections["Commands"], re.MULTILINE)
    assert " ".join(described) == "init dev compose test plan why console up down status doctor kubeconfig image"
    assert all(COMMANDS[name][1] in " ".join(sections["Commands"].split()) for name in described)
    rows = sections["More commands (see 'sextant help COMMAND')"].splitlines()
    named = [name for row in rows for name in row.rpartition("  ")[2].split()]
    assert sorted(described + named) == sorted(COMMANDS)


def test_every_option_says_what_it_does():
    def options(command):
        if isinstance(command, click.Group):
            for name in command.list_commands(click.Context(command)):
                yield from options(command.get_command(click.Context(command), name))
        yield from (one for one in command.params if isinstance(one, click.Option) and not one.hidden)

    assert [option.name for option in options(main.cli) if not option.help] == []


def test_a_flags_value_is_not_taken_for_the_verb_that_may_exit_without_teardown(cli):
    assert cli("-n", "get", "completion", "bash").code == 0
    assert main.cli.verb == "completion"


def test_unknown_command(cli):
    result = cli("gte")
    assert result.code == 2
    assert 'unknown command "gte" for "sextant"\n\nDid you mean this?\n\tget' in result.err


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        (["apply", "-f", "x", "--dry-run=maybe"], "'none', 'client', 'server'"),
        (["get", "pods", "--watchh"], "--watch"),
        (["get", "pods", "-n"], "requires an argument"),
        (["logs", "x", "--since=soon"], "'soon' is not a duration (such as 5s, 2m or 1h30m)"),
    ],
)
def test_wrong_values_say_what_is_right(cli, arguments, text):
    result = cli(*arguments)
    assert result.code == 2
    assert result.err.startswith("error: ")
    assert text in result.err


@pytest.mark.parametrize(
    ("text", "seconds"), [("90", 90), ("1m30s", 90), ("1.5h", 5400), ("250ms", 0.25), ("-1s", -1), ("0", 0)]
)
def test_durations(text, seconds):
    assert parse_duration(text) == pytest.approx(seconds)


@pytest.mark.parametrize("text", ["", "s5", "5x", "1m 30s", "5s5", "--5s"])
def test_what_is_no_duration(text):
    with pytest.raises(ValueError, match="is not a duration"):
        parse_duration(text)


def test_flags_with_values():
    @click.command(cls=ResourceCommand)
    @click.option("--wait/--no-wait", default=True)
    @click.option("--force", is_flag=True)
    @click.argument("words", nargs=-1)
    def command(wait, force, words):
        return wait, force, words

    def parsed(*arguments):
        return command.main(list(arguments), standalone_mode=False)

    assert parsed("--wait=false", "--force=true") == (False, True, ())
    assert parsed("--wait=true", "--force=false") == (True, False, ())
    assert parsed("--", "--wait=false") == (True, False, ("--wait=false",))


@pytest.mark.parametrize(
    ("arguments", "wanted"),
    [(["get", "-v"], True), (["-vv", "get"], True), (["get"], False), (["exec", "p", "--", "x", "-v"], False)],
)
def test_traceback_on_request(arguments, wanted):
    assert wants_traceback(arguments) is wanted


def test_no_server_and_no_kubeconfig(cli, monkeypatch, tmp_path):
    monkeypatch.delenv("KUBECONFIG", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("SEXTANT_DATA_DIR", str(tmp_path / "data"))
    result = cli("get", "pods")
    assert result.code == 1
    assert result.err.startswith(f"error: no kubeconfig: {tmp_path / 'data/kubeconfig'} is not there; start a cluster")
    absent = tmp_path / "absent"
    assert cli("--kubeconfig", absent, "get", "pods").err == f"error: stat {absent}: no such file or directory\n"
    refused = cli("-s", "http://127.0.0.1:1", "get", "pods").err
    assert refused == "The connection to the server 127.0.0.1:1 was refused - did you specify the right host or port?\n"


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion_scripts(cli, shell):
    assert "_SEXTANT_COMPLETE" in cli("completion", shell).out


@pytest.mark.slow
def test_completion_answers(tmp_path):
    environment = {"PATH": "/bin", "_SEXTANT_COMPLETE": "bash_complete", "COMP_WORDS": "sextant ge", "COMP_CWORD": "1"}
    result = subprocess.run(
        [sys.executable, "-m", "sextant"], env=environment, capture_output=True, text=True, timeout=30, check=True
    )
    assert result.stdout == "plain,get\n"


def test_components_are_all_of_the_registry(cli):
    from sextant._cluster.distribution import BUILTIN_FACTORIES

    rows = [tuple(line.split()[:2]) for line in cli("components").out.splitlines()[1:]]
    assert sorted(rows) == sorted(BUILTIN_FACTORIES)
