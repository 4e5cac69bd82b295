"""A build whose archive is written into the folder that it copies."""

from pathlib import Path

import pytest

from sextant._tools.cli.main import cli
from tests.support.cli_runner import CliRunner
from tests.support.peers import needs_peer


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("image.yaml", "files: [{from: ., to: /srv}]"),
        pytest.param("Dockerfile", "FROM scratch\nCOPY . /srv", marks=[needs_peer("buildah"), pytest.mark.ci]),
    ],
)
def test_a_build_leaves_out_its_own_output(tmp_path, monkeypatch, name, text):
    (tmp_path / "app").mkdir()
    monkeypatch.chdir(tmp_path / "app")
    Path(name).write_text(text)
    words = ["image", "build", ".", "-t", "app", "-o", "app[1].tar", "--data-dir", str(tmp_path / "data")]
    first, second = (CliRunner().invoke(cli, words) for _ in range(2))
    assert first.exit_code == 0, first.output
    assert first.stdout == second.stdout
