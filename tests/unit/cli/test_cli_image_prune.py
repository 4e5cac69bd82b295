"""``sextant image prune`` where no node runs."""

from unittest.mock import AsyncMock

import pytest

from sextant._cluster.layout import Layout


@pytest.mark.parametrize(("flags", "code"), [([], 0), (["--all"], 1)])
def test_prune_without_a_node_succeeds_or_deletes_nothing(cli, tmp_path, monkeypatch, flags, code):
    layout = Layout(tmp_path).create()
    layout.build_cache.mkdir(exist_ok=True)
    monkeypatch.setattr("sextant._shared.images.building.dockerfile_builders.clear_cache", clear := AsyncMock())
    done = cli("image", "prune", "-y", *flags, "--data-dir", layout.root)
    assert (done.code, clear.called) == (code, code == 0)
    assert "no node runs" in done.err
