"""A command that is handed back to its own process prints nothing twice. The server runs without a cluster."""

import os
import subprocess
import sys

import pytest

from tests.support.clusters import until


@pytest.fixture
def run(tmp_path):
    """Return a function that runs a command, and returns its output with its errors."""
    (tmp_path / "run").mkdir()
    (tmp_path / "compose.yaml").write_text("{name: a, services: {a: {image: 'a:1${NOT_SET}'}}}")
    environment = os.environ | {"SEXTANT_DATA_DIR": str(tmp_path)}

    def run(words, **variables):
        command = [sys.executable, "-m", "sextant", *words.split()]
        options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        return subprocess.run(command, cwd=tmp_path, env=environment | variables, check=True, **options).stdout

    server = [sys.executable, "-P", "-m", "sextant._tools.cli.fork_server.server", tmp_path / "run"]
    with subprocess.Popen(server, stdin=subprocess.PIPE, env=environment):  # it ends with its input
        until((tmp_path / "run/commands.sock").exists, what="the server listens")
        yield run


@pytest.mark.parametrize("words", ["compose config", "compose config -o /dev/stdout"])
def test_a_warning_comes_once_and_before_the_output(run, words):
    cold = run(words, SEXTANT_FORK_SERVER="0")
    assert cold.startswith("warning:")
    assert run(words) == cold
