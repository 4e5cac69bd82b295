"""A supervisor migrates and stamps the data directory that it opens."""

import json

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import load_settings, save_settings
from sextant._cluster.stores import open_data_directory
from sextant._cluster.wiring import nodeconfig
from sextant._shared.foundation.errors import SextantError
from sextant._systems.kubernetes.node.volumes import hostpaths


@pytest.fixture
def layout(tmp_path):
    return Layout(tmp_path / "data").create()


def test_a_directory_is_stamped(layout):
    open_data_directory(layout, ())
    assert json.loads((layout.run / "format.json").read_text()) == {"version": 1}


@pytest.mark.parametrize(("stamp", "refusal"), [('{"version": 2, "later": 1}', "format version 2"), ("", "is damaged")])
def test_an_unknown_format_is_refused_and_left_alone(layout, stamp, refusal):
    (layout.run / "format.json").write_text(stamp)
    with pytest.raises(SextantError, match=refusal):
        open_data_directory(layout, ())
    assert {path.name: path.read_text() for path in layout.run.iterdir()} == {"format.json": stamp}


@pytest.fixture
def host(tmp_path, monkeypatch):
    """Stand-ins for the host's standard directories, of which two exist."""
    kubelet, cni, absent = (tmp_path / name for name in ("kubelet", "cni", "absent"))
    kubelet.mkdir()
    cni.mkdir()
    monkeypatch.setattr("sextant._cluster.earlier_settings.STANDARD_PATHS", tuple(map(str, (kubelet, cni, absent))))
    for module in (nodeconfig, hostpaths):
        monkeypatch.setattr(module, "KUBELET_ROOT", kubelet)
    monkeypatch.setattr(nodeconfig, "cni_directories", lambda node: {cni: node / "cni", absent: node / "absent"})
    return kubelet, cni, absent


@pytest.mark.parametrize(
    ("saved", "has_old_defaults"),
    [
        ({"port": 6443}, True),
        ({"cluster_cidr": "10.88.0.0/15", "defaults": "0.1.0"}, True),
        ({"cluster_cidr": "10.88.0.0/15", "defaults": "0.2.0"}, False),
        ({"cluster_cidr": "10.88.0.0/15"}, False),
    ],
)
def test_pods_keep_the_hosts_directories_that_they_had(layout, host, saved, has_old_defaults):
    kubelet, cni, absent = host
    layout.cluster_file.write_text(json.dumps(saved))
    open_data_directory(layout, ())
    absent.mkdir()
    config = nodeconfig.node_config(layout, load_settings(layout))
    paths = hostpaths.HostPaths(config.data_dir, config.log_root, config.cni_directories, config.paths_of_host)
    expected = [kubelet, cni] if has_old_defaults else [layout.node, layout.node / "cni"]
    assert list(map(paths.translate, host)) == [*expected, layout.node / "absent"]


def test_the_hosts_directories_outlast_a_rollback_and_can_be_given_up(layout, host):
    layout.cluster_file.write_text("{}")
    open_data_directory(layout, ())
    saved = json.loads(layout.cluster_file.read_text())
    assert (saved["defaults"], saved.pop("host_paths")) == ("0.1.0", list(map(str, host[:2])))
    layout.cluster_file.write_text(json.dumps(saved))  # as 0.5.0 saves it
    assert load_settings(layout).host_paths == tuple(map(str, host[:2]))

    layout.cluster_file.write_text(json.dumps(saved | {"host_paths": []}))
    save_settings(layout, load_settings(layout))
    assert "defaults" not in json.loads(layout.cluster_file.read_text())
    assert load_settings(layout).host_paths == ()
