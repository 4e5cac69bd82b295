"""What ``sextant dev`` makes of a project on a cluster with the defaults of 0.1.0, and on a new one."""

import pytest

from sextant._project.builds.options import DevOptions
from sextant._project.errors import DevError
from sextant.cli.commands import dev
from sextant.cluster.layout import Layout
from sextant.cluster.settings import OLD_DEFAULTS, ClusterSettings, save_settings
from tests.support.cli_runner import CliRunner

NODE = {"web/package.json": '{"scripts": {"start": "node a.js"}}', "web/a.js": ""}
MANIFEST = """apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec: {template: {spec: {containers: [{name: shop, image: acme/other}]}}}
"""


def contents(root, files, *, old):
    for name, text in files.items():
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).write_text(text)
    return DevOptions(root, "shop", has_old_defaults=old).contents()


@pytest.mark.parametrize(
    ("files", "built"),
    [
        ({"api/Dockerfile": "FROM scratch"}, ["api"]),
        ({"compose.yaml": "services: {db: {image: redis}}"}, []),
        ({"k8s/app.yaml": MANIFEST}, []),
        ({}, ["web"]),
    ],
)
def test_a_folder_is_guessed_only_where_nothing_else_runs(tmp_path, files, built):
    assert "web" in [source.name for source in contents(tmp_path, NODE | files, old=False).candidates]
    found = contents(tmp_path, {}, old=True)
    assert [source.name for source in found.candidates] == built
    assert ("web is not built" in "".join(found.compose.notes)) == bool(files)


def test_manifests_come_before_compose(tmp_path):
    files = {
        "api/Dockerfile": "FROM scratch",
        "compose.yaml": "services: {api: {build: api}}",
        "k8s/app.yaml": MANIFEST,
    }
    assert contents(tmp_path, files, old=False).manifest_places == []
    assert contents(tmp_path, files, old=True).manifest_places == [tmp_path / "k8s/app.yaml"]


def test_an_unknown_compose_key_is_a_warning(tmp_path):
    files = {"compose.yaml": "services: {db: {image: redis, owner: me}}"}
    assert "ignoring the unknown key 'owner'" in "".join(contents(tmp_path, files, old=True).compose.warnings)
    with pytest.raises(DevError, match="unknown key 'owner'"):
        contents(tmp_path, files, old=False)


@pytest.mark.parametrize("old", [True, False])
def test_the_command_follows_the_local_cluster(tmp_path, monkeypatch, old):
    def describe(_layout, _connection, options, **_flags):
        raise DevError(f"old: {options.has_old_defaults}, instruments: {options.may_instrument}")

    monkeypatch.setattr(dev, "_target", describe)
    monkeypatch.delenv("SEXTANT_NO_INSTRUMENT", raising=False)
    layout = Layout(tmp_path / ".cluster").create()
    save_settings(layout, ClusterSettings(defaults=OLD_DEFAULTS) if old else ClusterSettings())
    (tmp_path / "app.yaml").write_text(MANIFEST)
    result = CliRunner().invoke(dev.dev, [str(tmp_path), "--local-cluster", "--data-dir", str(layout.root)])
    assert f"old: {old}, instruments: {not old}" in result.output
