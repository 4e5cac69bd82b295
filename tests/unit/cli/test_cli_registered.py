"""``sextant run NAME`` of programs and systems that a third party's package brings."""

import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from sextant._shared.foundation.registry import Factory
from sextant._tools.cli.registered import system_command

pytestmark = pytest.mark.slow

PACKAGE = '''
"""A third party's package: a program and a system."""
import sys
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated

import msgspec
from sextant._shared.foundation.registry import Factory


class Listen(msgspec.Struct, frozen=True):
    port: Annotated[int, msgspec.Meta(description="Where to serve.")] = 1


@dataclass(frozen=True)
class Config:
    out: Path = Path("nowhere")
    listen: Listen = Listen(7)
    names: tuple[str, ...] = ()
    quiet: bool = False
    labels: dict[str, str] = field(default_factory=dict)


class Lighthouse:
    def __init__(self, config):
        self._config = config

    async def start(self, host):
        self._config.out.write_text(repr(self._config))
        raise OSError("the lamp is broken")

    async def stop(self):
        pass


def lamp(arguments, serve):
    """Switches the lamp."""
    print("lamp", *arguments)
    return serve({"lighthouse": Config(Path(arguments[1]))}) if arguments[:1] == ["on"] else 7


LAMP = Factory("program", "lamp", dict, lambda config, requires: lamp)
SYSTEM = Factory("system", "lighthouse", Config, lambda config, requires: Lighthouse(config))
PLAIN = Factory("system", "plain", lambda: {"a": 1, "out": "."}, lambda config, requires: Lighthouse(Config(Path(config["out"]), labels=config)))
'''  # noqa: E501
POINTS = (
    "[sextant.factories]\nprogram/lamp = coast:LAMP\nsystem/lighthouse = coast:SYSTEM\nsystem/plain = coast:PLAIN\n"
)


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Run the command, by its name or a link's, where the package is installed."""
    site = tmp_path / "site"
    (site / "coast-1.dist-info").mkdir(parents=True)
    (site / "coast.py").write_text(PACKAGE)
    (site / "coast-1.dist-info" / "METADATA").write_text("Metadata-Version: 2.1\nName: coast\nVersion: 1\n")
    (site / "coast-1.dist-info" / "entry_points.txt").write_text(POINTS)
    monkeypatch.setenv("PYTHONPATH", str(site))
    monkeypatch.chdir(tmp_path)

    def run(*words, link="sextant"):
        (tmp_path / link).unlink(missing_ok=True)
        (tmp_path / link).symlink_to(Path(sys.executable).with_name("sextant"))
        return subprocess.run([tmp_path / link, *words], capture_output=True, text=True, timeout=50, check=False)

    return run


def test_a_program_gets_its_arguments_as_they_are(run):
    for result in (run("run", "lamp", "--help", "-v", "x"), run("--help", "-v", "x", link="lamp")):
        assert (result.returncode, result.stdout) == (7, "lamp --help -v x\n"), result.stderr


def test_a_program_serves_systems(run, tmp_path):
    result = run("on", "out", link="lamp")
    assert (result.returncode, result.stderr) == (1, "error: the lamp is broken\n")
    assert "port=7" in (tmp_path / "out").read_text()


def test_a_system_takes_a_file_variables_and_flags(run, tmp_path, monkeypatch):
    (tmp_path / "c.yaml").write_text("out: x\nlisten: {port: 2}\nlabels: {a: b}\nquiet: true\n")
    monkeypatch.setenv("SEXTANT_LIGHTHOUSE_LISTEN_PORT", "3")
    result = run("run", "lighthouse", "--config", "c.yaml", "--out", "y", "--names", "a", "--names", "b", "--no-quiet")
    assert result.stderr == "error: the lamp is broken\n"
    assert (tmp_path / "y").read_text() == (
        "Config(out=PosixPath('y'), listen=Listen(port=3), names=('a', 'b'), quiet=False, labels={'a': 'b'})"
    )
    wrong = run("run", "lighthouse", "--listen-port", "x")
    assert (wrong.returncode, wrong.stderr) == (
        1,
        "error: configuration key 'listen.port': Expected `int`, got `str` (from flag --listen-port)\n",
    )


def test_a_mapping_is_given_as_pairs(run, tmp_path):
    run("run", "lighthouse", "--out", "y", "--labels", "a=b=c", "--labels", "d=")
    assert "labels={'a': 'b=c', 'd': ''}" in (tmp_path / "y").read_text()
    assert "'a' is not of the form NAME=VALUE" in run("run", "lighthouse", "--labels", "a").stderr


def test_a_set_is_given_like_a_list():
    @dataclass(frozen=True)
    class Config:
        ports: frozenset[int] = frozenset()

    command = system_command(Factory("system", "harbour", Config, lambda config, requires: None))
    assert command.make_context("harbour", ["--ports", "1", "--ports", "2"]).params["field_ports"] == ("1", "2")


def test_a_system_may_take_its_file_as_it_is(run, tmp_path):
    (tmp_path / "c.yaml").write_text("out: x\nb: [2]\n")
    assert run("run", "plain", "--config", "c.yaml").stderr == "error: the lamp is broken\n"
    assert "labels={'a': 1, 'out': 'x', 'b': [2]}" in (tmp_path / "x").read_text()


@pytest.mark.ci
def test_both_are_listed_and_explained(run):
    text = run("run", "--help").stdout
    assert "Switches the lamp." in text
    assert "lighthouse" in text
    assert "Where to serve." in run("run", "lighthouse", "--help").stdout
    assert "Did you mean this?\n\tlamp" in run("run", "lampp").stderr


def test_a_link_of_any_other_name_is_the_command(run):
    assert run("version", "--client", link="sextant-next").returncode == 0
