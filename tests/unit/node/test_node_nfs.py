"""What the node asks of mount(8) for ``nfs`` volumes. No program is run; tests/vm has a real server."""

import pytest

from sextant._shared.foundation.programs import Outcome
from sextant._systems.kubernetes.node.volumes import nfs
from sextant._systems.kubernetes.node.volumes.manager import VolumeManager
from sextant._systems.kubernetes.node.volumes.sources import Context, VolumeSourceError
from tests.unit.node.test_node_claims import CLAIMED, NODE, Objects, bound, persistent

SHARE = {"server": "nas.example", "path": "/share"}


class Machine:
    def __init__(self, directory):
        self.volumes = VolumeManager(directory / "pods", has_real_pods=True)
        self.mounts = {}
        self.is_server_away = False

    async def run(self, program, *arguments, **_options):
        if program == "mount":
            self.mounts[arguments[-1]] = " ".join(arguments[:-1])
        elif program == "umount":
            del self.mounts[arguments[-1]]
        elif self.is_server_away:
            raise TimeoutError
        return Outcome(0, b"1000 9 4 3 20 5", b"")

    async def make(self, volume, **spec):
        pod = {"metadata": {"name": "p", "namespace": "d", "uid": "u"}, "spec": {"volumes": [{"name": "v", **volume}]}}
        paths = await self.volumes.make(Context(pod, NODE, Objects(bound(), persistent(nfs=SHARE, **spec))))
        return str(paths["v"])


@pytest.fixture
def machine(monkeypatch, tmp_path):
    machine = Machine(tmp_path)
    monkeypatch.setattr(nfs, "run_program", machine.run)
    monkeypatch.setattr(nfs, "mounts_below", lambda _parent: list(machine.mounts))
    monkeypatch.setattr(nfs, "find_program", str)
    monkeypatch.setattr(nfs, "is_in_user_namespace", bool)
    return machine


@pytest.mark.parametrize(
    ("volume", "arguments"),
    [
        ({"nfs": SHARE}, "fg -- nas.example:/share"),
        ({"nfs": {"server": "2001:db8::1", "path": "/", "readOnly": True}}, "fg,ro -- [2001:db8::1]:/"),
        (CLAIMED, "soft,fg -- nas.example:/share"),
        ({"persistentVolumeClaim": {"claimName": "c", "readOnly": True}}, "soft,ro,fg -- nas.example:/share"),
    ],
)
async def test_an_export_is_mounted_until_its_pod_is_removed(machine, volume, arguments):
    path = await machine.make(volume, mountOptions=["soft"])
    assert machine.mounts == {path: f"-t nfs -o {arguments}"}
    assert [usage["usedBytes"] for usage in await machine.volumes.usage("u")] == [5000]
    assert machine.volumes.layout("u").ephemeral_directories() == []
    machine.is_server_away = True
    with pytest.raises(VolumeSourceError, match="the NFS server has not answered"):
        await machine.make(volume)
    await machine.volumes.remove("u")
    assert not machine.mounts


@pytest.mark.parametrize(
    ("function", "result", "cause"),
    [
        ("find_program", "", "mount.nfs is not installed"),
        ("is_in_user_namespace", True, "runs as root"),
        ("mounts_below", [], "has not mounted"),
    ],
)
async def test_no_pod_gets_the_bare_mount_point(machine, monkeypatch, function, result, cause):
    monkeypatch.setattr(nfs, function, lambda *_: result)
    with pytest.raises(VolumeSourceError, match=cause):
        await machine.make({"nfs": SHARE})
