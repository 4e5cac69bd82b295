"""``sextant run console`` without a cluster."""

from sextant._tools.cli.commands.console import run_console
from tests.support.cli_runner import CliRunner


def test_a_missing_data_directory_is_created_for_its_owner_only(tmp_path, monkeypatch):
    monkeypatch.setenv("SEXTANT_DATA_DIR", str(root := tmp_path / "data"))
    monkeypatch.setattr("sextant._cluster.serve.serve", lambda *_stages, **_options: 0)
    assert CliRunner().invoke(run_console).exit_code == 0
    assert [path.stat().st_mode & 0o777 for path in (root, *root.rglob("*"))] == [0o700] * 3
