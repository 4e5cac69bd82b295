"""The report of ``sextant test`` on a full disk."""

import logging
from pathlib import Path

import pytest

from sextant._shared.foundation.errors import SextantError
from sextant._tools.testkit.cluster_logs import cluster_logs


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs Linux")
def test_a_full_disk_is_reported_once(tmp_path, capsys, monkeypatch):
    logger = logging.getLogger("sextant")
    level = logger.level
    monkeypatch.setattr(logger, "handlers", [])
    monkeypatch.setattr(logger, "propagate", logger.propagate)
    (tmp_path / "cluster.log").symlink_to("/dev/full")
    try:
        with pytest.raises(SextantError, match=r"is incomplete: .*No space left"), cluster_logs(tmp_path):
            logger.warning("a record")
    finally:
        logger.setLevel(level)
    assert not capsys.readouterr().err
