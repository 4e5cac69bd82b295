"""A backup names the host folders that pods and Docker's containers write to, unless the user has accepted them."""

import asyncio
import base64
import json
import os

import pytest

from sextant._cluster.snapshots.saving import save_snapshot
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._systems.etcd.engine import PutRequest
from sextant._systems.etcd.local import local_engine
from tests.unit.cli import test_cli_backup_defaults as defaults
from tests.unit.cli.test_cli_backup_defaults import layout, warnings  # noqa: F401 - a fixture

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("layout")]


@pytest.fixture
def data(layout):  # noqa: F811
    return layout


def store(data, *objects):
    async def put():
        async with running({"store": (engine := local_engine(data.store, SystemClock()))}):
            for key, obj in objects:
                await engine.put(PutRequest(f"/registry/{key}".encode(), json.dumps(obj).encode()))

    asyncio.run(put())


def pod(name, volume, **mount):
    spec = {"volumes": [{"name": "v", **volume}], "containers": [{"volumeMounts": [{"name": "v", **mount}]}]}
    return f"pods/shop/{name}", {"kind": "Pod", "metadata": {"name": name, "namespace": "shop"}, "spec": spec}


def deployment(name, volume):
    _, obj = pod(name, volume)
    spec = {"replicas": 0, "template": {"spec": obj["spec"]}}
    return f"deployments/shop/{name}", obj | {"apiVersion": "apps/v1", "kind": "Deployment", "spec": spec}


def record(kind, name, **fields):
    text = base64.b64encode(json.dumps({"name": name, **fields}).encode()).decode()
    secret = {"metadata": {"labels": {"sextant.dev/docker-record": kind}}, "data": {"record": text}}
    return f"secrets/sextant-docker/{kind}-{name}", secret


def host(path, **more):
    return {"hostPath": {"path": str(path), **more}}


def bind(source, *, is_writable=True):
    return {"Type": "bind", "Source": str(source), "RW": is_writable}


def test_a_pods_own_folder_below_the_kubelets_is_named(cli, data):
    store(data, pod("csi", host("/var/lib/kubelet")), pod("db", host("/var/lib/kubelet/mydata")))
    assert warnings(cli("backup", "b.tar")) == [
        "warning: the backup lacks '/var/lib/kubelet/mydata' of the pod shop/db"
    ]


def test_what_holds_no_data_is_not_named(cli, data, tmp_path):
    os.mkfifo(pipe := tmp_path / "pipe")
    own = ["/var/lib/kubelet/plugins", "/var/log", "/var/log/pods", "/sys", "/run/agent", data.node / "volumes/saved"]
    mounts = [bind("/var/run/docker.sock"), bind(pipe), bind("/srv/conf", is_writable=False)]
    store(
        data,
        *(pod(f"own-{number}", host(path)) for number, path in enumerate(own)),
        pod("reader", host("/srv/conf"), readOnly=True),
        pod("socket", host("/srv/socket", type="Socket")),
        pod("export", {"nfs": {"server": "nas", "path": "/a", "readOnly": True}}),
        record("container", "proxy", mounts=mounts),
        record("volume", "scratch", options={"type": "tmpfs", "device": "tmpfs"}),
    )
    assert cli("backup", "b.tar").code == 0


def test_a_folder_of_the_users_in_the_data_directory_is_named(cli, data):
    (folder := data.root / "pgdata").mkdir()
    store(data, pod("db", host(folder)), pod("shipper", host(data.logs)))
    result = cli("backup", "b.tar")
    assert (result.code, warnings(result)) == (4, [f"warning: the backup lacks '{folder}' of the pod shop/db"])


def test_each_written_place_is_named_until_it_is_accepted(cli, data, capsys):
    store(
        data,
        pod("db", host("/srv/db/")),
        deployment("idle", host("/srv/idle")),
        pod("share", {"nfs": {"server": "nas", "path": "/export/a"}}),
        record("container", "web", mounts=[bind("/srv/db2")]),
        record("volume", "pgdata", options={"type": "none", "o": "bind", "device": "/srv/pg"}),
    )
    lacks = [
        "'/srv/db' of the pod shop/db",
        "'/srv/db2' of the container web",
        "'/srv/idle' of the deployment shop/idle",
        "'/srv/pg' of the volume pgdata",
        "'nas:/export/a' of the pod shop/share",
    ]
    written = cli("backup", "b.tar")
    assert "not-backed-up.yaml" in written.err
    for result in (written, cli("backup", "--verify", "b.tar")):
        assert (result.code, warnings(result)) == (4, [f"warning: the backup lacks {what}" for what in lacks])
    save_snapshot(data, "later")
    assert f"the snapshot lacks {lacks[0]}" in capsys.readouterr().err

    (accepted := data.root / "not-backed-up.yaml").write_text("paths: [/srv/db, /srv/idle, /srv/pg, 'nas:/export']")
    assert warnings(cli("backup", "c.tar")) == [f"warning: the backup lacks {lacks[1]}"]
    accepted.write_text("paths: [/srv, 'nas:/']")
    defaults.store(data, defaults.volume("claimed", hostPath={"path": "/srv/claimed"}))
    assert (cli("backup", "d.tar").code, cli("backup", "--verify", "d.tar").code) == (0, 0)
    accepted.write_text("paths: [srv]")
    result = cli("backup", "e.tar")
    assert (result.code, "not-backed-up.yaml is ignored" in result.err) == (4, True)
