"""``sextant store migrate`` and the options of ``sextant store``."""

import pytest

from sextant.store.local import FileLog


@pytest.fixture
def source(tmp_path):
    log = FileLog(tmp_path / "old")
    log.open()
    log.close()
    return tmp_path / "old"


def test_options_without_effect_get_a_warning(cli, source, tmp_path):
    (authority := tmp_path / "ca.crt").touch()
    result = cli("store", "--user=a:secret", "migrate", "--cacert", authority, "-w", "json", source, tmp_path / "new")
    assert result.code == 0
    assert "--user, --cacert, --write-out: no effect" in result.err
    assert "?ca=FILE&cert=FILE&key=FILE" in result.err
    assert "secret" not in result.err


def test_without_options_there_is_no_warning(cli, source, tmp_path):
    result = cli("store", "migrate", source, tmp_path / "new")
    assert (result.code, result.err) == (0, "")
