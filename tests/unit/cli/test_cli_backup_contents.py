"""A backup has all that a restored cluster needs."""

import pytest

from sextant.cli import backups
from sextant.cli.layout import Layout


@pytest.mark.parametrize(
    "name", ["encryption.yaml", "scheduler.yaml", "runtime.toml", "metrics.yaml", "inference.yaml", "registry/blob"]
)
def test_keys_settings_and_images_are_saved_and_forgotten(tmp_path, name):
    layout = Layout(tmp_path / "data").create()
    for file in (layout.store / "log", layout.root / name):
        file.parent.mkdir(exist_ok=True)
        file.write_text("kept")
    backups.save(layout, tmp_path / "backup.tar")
    backups.forget(layout)
    assert not layout.root.exists()
    backups.restore(layout, tmp_path / "backup.tar")
    assert (layout.root / name).read_text() == "kept"
