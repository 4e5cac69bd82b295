"""A backup has all that a restored cluster needs."""

import pytest

from sextant.cli.layout import Layout
from sextant.cli.supervision import backups
from sextant.cli.wiring import defaults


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


def test_a_cluster_restored_elsewhere_keeps_its_traces_there(tmp_path):
    old, new = Layout(tmp_path / "old").create(), Layout(tmp_path / "new")
    old.store.mkdir(exist_ok=True)
    defaults.telemetry_configuration(old)
    backups.save(old, tmp_path / "backup.tgz")
    backups.restore(new, tmp_path / "backup.tgz")
    assert f'directory: "{new.root}/telemetry"' in defaults.telemetry_configuration(new).read_text()
