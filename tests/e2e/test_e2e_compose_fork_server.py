"""Compose's commands from the fork server, with the same output, terminal behaviour, signals and exit codes."""

import contextlib
import json
import select
import signal
import subprocess
import termios

import pytest

from tests.support.clusters import needs_node
from tests.support.docker.engines import docker  # noqa: F401 - a fixture
from tests.support.docker.images import IMAGE
from tests.support.fork_servers import COLD, Commands
from tests.support.peers import needs_peer
from tests.support.terminals import terminal_pair

pytestmark = [*needs_node, pytest.mark.xdist_group("docker"), pytest.mark.timeout(300)]
warm_and_cold = pytest.mark.parametrize("variables", [{}, COLD], ids=["warm", "cold"])


def write_project(folder, word, **more):
    command = ["sh", "-c", f"trap exit TERM; echo {word}; sleep 999 & wait"]
    service = {"image": IMAGE, "command": command, "environment": {"UNSET": "${NOBODY_SETS_THIS}"}, **more}
    (folder / "compose.yaml").write_text(json.dumps({"services": {"web": service}}))


@contextlib.contextmanager
def project(engine, folder):
    commands = Commands(engine.cluster, folder)
    write_project(folder, "first")
    commands.warm_up()
    try:
        assert commands.run("compose up -d").code == 0
        yield commands
    finally:
        commands.run("compose down")


@pytest.fixture(scope="module")
def running(docker, tmp_path_factory):  # noqa: F811
    """A project that no test changes."""
    with project(docker, tmp_path_factory.mktemp("unchanged")) as commands:
        yield commands


@pytest.fixture
def commands(docker, tmp_path):  # noqa: F811
    with project(docker, tmp_path) as commands:
        yield commands


class Shell:
    """An interactive Bash, whose controlling terminal the test types at."""

    def __init__(self, commands, keyboard):
        self.commands, self.keyboard, self.screen = commands, keyboard, ""

    def start(self, words, after=""):
        script = self.commands.folder / "script"
        script.write_text(self.commands.line(words)[-1])
        self.type(f"bash {script} {after}\n")

    def type(self, keys):
        self.keyboard.write(keys.encode())

    def expect(self, text):
        """Return what the screen shows before ``text``, and go on behind that."""
        while text not in self.screen:
            assert select.select([self.keyboard], [], [], 60)[0], f"no {text!r} in {self.screen!r}"
            self.screen += self.keyboard.read(4096).decode()
        before, _, self.screen = self.screen.partition(text)
        return before

    def exit_code(self):
        self.expect("ready> ")
        self.type("echo code=$?.\n")
        self.expect("code=$?.")
        self.expect("code=")
        return int(self.expect("."))


@contextlib.contextmanager
def shell(commands, variables):
    environment = commands.cluster.environment | variables | {"TERM": "dumb"}
    environment |= {"SEXTANT_DATA_DIR": str(commands.cluster.data_dir)}
    command = [*commands.cluster.prefix, "setsid", "--ctty", "env", "PS1=ready> ", "bash", "--norc", "-i", "-b"]
    with terminal_pair() as (keyboard, terminal):
        termios.tcsetwinsize(keyboard, (33, 101))
        with subprocess.Popen(command, stdin=terminal, stdout=terminal, stderr=terminal, env=environment) as bash:
            try:
                user = Shell(commands, keyboard)
                user.expect("ready> ")
                yield user
            finally:
                bash.send_signal(signal.SIGHUP)


@pytest.mark.parametrize(
    ("words", "code", "text"),
    [
        ("ps --services", 0, "web"),
        ("logs", 0, "first"),
        ("config", 0, "sleep"),
        ("logs no", 1, "no such"),
        ("up -d", 0, "Running"),
        ("exec web sh -c 'cat; echo fault >&2; exit 3'", 3, "typed"),
        ("exec -T web sh -c 'wc -c' </dev/null", 0, "0"),
        ("exec -d web true", 0, ""),
        ("exec web missing", 127, "missing"),
        ("exec no true", 1, "no such"),
    ],
)
def test_a_served_command_has_the_same_output_and_exit_code(running, words, code, text):
    def is_served():  # on a busy machine, the client may not wait for the server's answer
        result = running.both(f"compose {words}", stdin="typed")
        assert result.code == code
        assert text in result.out + result.err
        return running.was_warm

    assert any(is_served() for _ in range(10))


def test_an_exec_that_finds_no_container_is_handed_back(running):
    assert "is not running" in running.both("compose -p other exec web true").err
    assert not running.was_warm


@warm_and_cold
def test_exec_has_the_terminal_with_its_keys_and_size(running, variables):
    script = """trap "stty size" WINCH; trap "exit 7" INT; stty size; while :; do sleep 0.1; done"""
    with shell(running, variables) as user:
        user.start(f"compose exec web sh -c '{script}'")
        user.expect("33 101")
        termios.tcsetwinsize(user.keyboard, (20, 70))
        user.expect("20 70")
        assert running.was_warm == (variables != COLD)
        user.type("\x03")
        assert user.exit_code() == 7


@warm_and_cold
def test_an_exec_in_the_background_leaves_the_keys_to_the_shell(running, variables):
    with shell(running, variables) as user:
        user.start("compose exec -T web sh -c 'while read line; do echo got:$line; done'", "&")
        user.expect("Stopped")
        assert running.was_warm == (variables != COLD)
        user.type("fg\n")
        user.expect("fg")
        user.expect("script")
        user.type("one\n")
        user.expect("got:one")
        user.type("\x1a")
        user.expect("Stopped")
        user.type("bg\n")
        user.expect("Stopped")
        user.type("echo shell$((1 + 1))\n")
        user.expect("shell2")
        user.type("fg\n")
        user.expect("fg")
        user.expect("script")
        user.type("two\n\x04")
        user.expect("got:two")
        assert user.exit_code() == 0


@warm_and_cold
def test_ctrl_c_ends_an_exec_without_a_terminal(running, variables):
    with shell(running, variables) as user:
        user.start("compose exec -T web sh -c 'echo begun; sleep 99'")
        user.expect("begun")
        user.type("\x03")
        assert user.exit_code() == 130


@needs_peer("buildah")
def test_an_up_that_builds_is_served_also_at_a_terminal(commands, tmp_path):
    (tmp_path / "Dockerfile").write_text(f"FROM {IMAGE}\nCOPY version /\n")
    write_project(tmp_path, "second", build=".", image="served")
    for version in ("one", "two"):
        (tmp_path / "version").write_text(version)
        with shell(commands, {}) as user:
            user.start("compose up -d --build")
            progress = user.expect("Started")
            assert user.exit_code() == 0
        assert commands.was_warm
        assert [progress.count(word) for word in ("NOBODY_SETS_THIS", "Building", "Recreated")] == [1, 1, 1]
        assert commands.run("compose exec web cat /version").out == version


def test_an_up_that_has_a_question_is_handed_back(commands, tmp_path):
    write_project(tmp_path, "second", privileged=True)
    with shell(commands, {}) as user:
        user.start("compose up -d")
        user.expect("[y/N]")
        assert not commands.was_warm
        user.type("y\n")
        user.expect("Started")
        assert user.exit_code() == 0
    assert "second" in commands.run("compose logs").out
