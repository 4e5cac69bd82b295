"""What ``sextant test --containers`` refuses before it starts anything."""

import gzip
import os
from pathlib import Path

import pytest

from sextant._cluster.ephemeral import cluster
from sextant._cluster.layout import Layout
from sextant._shared.foundation.reporting import CommandError
from sextant._tools.cli.commands import test as command
from sextant._tools.testkit.containers import _copy_logs, image_cache
from sextant._tools.testkit.control_client import REAL_CLUSTER_MARK, ControlError, send
from sextant._tools.testkit.environment import CONTROL_VARIABLE
from tests.support.cli_runner import CliRunner


def refusal(*flags: str) -> str:
    result = CliRunner().invoke(command.test, [*flags, "--", "true"])
    assert result.exit_code == 2
    return result.output


@pytest.mark.parametrize(
    "flag",
    [
        "--envtest",
        "--api-only",
        "--explore",
        "--local=a=b",
        "--builtin-controllers=*",
        "--ip-families=IPv6",
        "--pod-rules=/dev/null",
    ],
)
def test_flags_of_the_simulation(flag):
    assert f"{flag.partition('=')[0]} does not work with --containers" in refusal("--containers", flag)


@pytest.mark.parametrize("nodes", ["0", "17", "nodes.yaml"])
def test_nodes_that_cannot_be_real(nodes):
    assert "a number from 1 to 16" in refusal("--containers", "--nodes", nodes)


def test_an_image_needs_containers_and_a_file():
    assert "--image needs --containers" in refusal("--image", __file__)
    assert "not a regular file" in refusal("--containers", "--image", os.devnull)


def test_a_missing_program_is_named(monkeypatch):
    monkeypatch.setattr(cluster, "missing_privileges", list)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(cluster, "find_program", lambda name: "" if name == "nft" else name)
    with pytest.raises(CommandError, match="apt-get install nftables"):
        cluster.require_prerequisites()


def test_another_users_cache_is_not_used(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    assert image_cache().stat().st_mode & 0o777 == 0o700
    monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    with pytest.raises(PermissionError, match="another user"):
        image_cache()


def test_the_clock_cannot_be_moved(tmp_path, monkeypatch):
    monkeypatch.setenv(CONTROL_VARIABLE, str(tmp_path))
    (tmp_path / REAL_CLUSTER_MARK).touch()
    with pytest.raises(ControlError, match="does not work with --containers"):
        send("advance", 1.0)


def test_a_temporary_folder_too_deep_for_sockets():
    layout = Layout(Path("/" + "x" * 54, "sextant-test-0123456789/cluster"))
    with pytest.raises(CommandError, match="TMPDIR is 2 bytes too long"), cluster.launched(layout, [], {}):
        pytest.fail("it was launched")


def test_a_report_has_the_rotated_logs_too(tmp_path):
    layout = Layout(tmp_path / "data")
    folder = layout.logs / "pods/web/app"
    folder.mkdir(parents=True)
    (folder / "0.log.20270101-000000.gz").write_bytes(gzip.compress(b"first\n"))
    (folder / "0.log.20270101-000100").write_text("second\n")
    (folder / "0.log").write_text("third\n")
    _copy_logs(layout, tmp_path)
    assert (tmp_path / "containers.log").read_text().splitlines()[1::2] == ["first", "second", "third"]
