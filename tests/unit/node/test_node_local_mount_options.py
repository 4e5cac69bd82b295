"""The ``mountOptions`` of a local PersistentVolume apply to the path that its containers mount."""

import os

import pytest

from sextant._systems.kubernetes.node.volumes.manager import VolumeManager
from sextant._systems.kubernetes.node.volumes.sources import Context
from tests.unit.node.test_node_claims import CLAIMED, NODE, Objects, bound, persistent


@pytest.mark.root
async def test_the_pod_gets_the_options_and_the_volume_keeps_its_files(tmp_path):
    disk = tmp_path / "disk"
    disk.mkdir()
    volume = persistent(local={"path": str(disk)}, mountOptions=["noexec", "discard"])
    pod = {"metadata": {"name": "p", "namespace": "d", "uid": "u"}, "spec": {"volumes": [{"name": "v", **CLAIMED}]}}
    manager = VolumeManager(tmp_path / "pods", has_real_pods=True)
    try:
        for _ in range(2):
            paths = await manager.make(Context(pod, NODE, Objects(bound(), volume)))
        (paths["v"] / "file").write_text("kept")
        assert os.statvfs(paths["v"]).f_flag & os.ST_NOEXEC
        assert not os.statvfs(disk).f_flag & os.ST_NOEXEC
    finally:
        await manager.remove("u")
    assert (disk / "file").read_text() == "kept"


@pytest.mark.root
async def test_a_volume_that_is_one_file_gets_them_too(tmp_path):
    file = tmp_path / "file"
    file.write_text("kept")
    volume = persistent(local={"path": str(file)}, mountOptions=["noexec"])
    pod = {"metadata": {"name": "p", "namespace": "d", "uid": "u"}, "spec": {"volumes": [{"name": "v", **CLAIMED}]}}
    manager = VolumeManager(tmp_path / "pods", has_real_pods=True)
    try:
        paths = await manager.make(Context(pod, NODE, Objects(bound(), volume)))
        assert os.statvfs(paths["v"]).f_flag & os.ST_NOEXEC
    finally:
        await manager.remove("u")
    assert file.read_text() == "kept"
