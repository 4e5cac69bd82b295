"""``nfs`` volumes against Linux's own server. The tests share a guest, and tell one story from top to bottom."""

import json

import pytest

from tests.vm.guests import Guest
from tests.vm.profiles import NFS_SERVER
from tests.vm.test_vm_machines import WAIT, eventually, on

pytestmark = [pytest.mark.root, pytest.mark.timeout(0), on(NFS_SERVER)]

SHARE = {"server": "127.0.0.1", "path": "/srv/share"}
MOUNTS = "findmnt --noheadings --list --types nfs,nfs4 --output FSTYPE"


def manifest(kind, name, **spec):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def pod(name, volume, script="true", **mount):
    container = {
        "name": "main",
        "image": "sextant.local/hello:1",
        "command": ["sh", "-c", f"{script}; exec sleep infinity"],
        "volumeMounts": [{"name": "share", "mountPath": "/share", **mount}],
    }
    volumes = [{"name": "share", **volume}]
    return manifest("Pod", name, containers=[container], volumes=volumes, terminationGracePeriodSeconds=1)


def test_pods_share_an_export(guest: Guest) -> None:
    size = {"storage": "1Gi"}
    kind = {"accessModes": ["ReadWriteMany"], "storageClassName": ""}
    objects = [
        manifest("PersistentVolume", "share", capacity=size, nfs=SHARE, mountOptions=["nfsvers=3", "nolock"], **kind),
        manifest("PersistentVolumeClaim", "share", resources={"requests": size}, **kind),
        pod("writer", {"persistentVolumeClaim": {"claimName": "share"}}, "echo kept >/share/file", subPath="part"),
        pod("reader", {"nfs": {**SHARE, "readOnly": True}}),
        pod("lost", {"nfs": {**SHARE, "path": "/srv/missing"}}),
    ]
    guest.ok("sextant up --detach --only node; sextant image load /opt/hello.tar")
    guest.ok("sextant apply -f -", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
    guest.ok(f"{WAIT} --for=condition=Ready pod/writer pod/reader")
    read = guest.run("sextant exec reader -- sh -c 'cat /share/part/file; echo >/share/other'")
    assert read.out == "kept\n"
    assert "Read-only file system" in read.err
    assert set(guest.ok(MOUNTS).split()) == {"nfs", "nfs4"}
    guest.ok(eventually("sextant get events | grep 'FailedMount.*mount.nfs.*/srv/missing'", attempts=5))


def test_a_pod_is_deleted_while_its_server_is_away(guest: Guest) -> None:
    guest.ok("systemctl stop nfs-server; sextant delete pod writer --timeout=200s")
    assert guest.ok(MOUNTS).split() == ["nfs4"]
    guest.ok("systemctl start nfs-server")


def test_down_leaves_no_mount_and_all_data(guest: Guest) -> None:
    guest.ok("sextant down")
    assert "/var/lib/sextant" not in guest.ok("cat /proc/mounts")
    assert guest.ok("cat /srv/share/part/file") == "kept\n"
