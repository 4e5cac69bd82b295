"""What ``status``, ``upgrade`` and ``console`` find out about a running cluster."""

import asyncio
from unittest.mock import Mock

import pytest

from sextant.client.resources import INGRESSES, PERSISTENTVOLUMES
from sextant.cluster.layout import Layout
from sextant.cluster.settings import ClusterSettings, save_settings
from sextant.cluster.supervision._object_warnings import object_warnings
from sextant.cluster.supervision._upgrade_journal import Build
from sextant.cluster.upgrade import procedure
from sextant.foundation.errors import SextantError
from sextant.testing.cluster import Cluster, ClusterOptions

CLOSING = {"traefik.ingress.kubernetes.io/router.middlewares": "compress", "kubernetes.io/ingress.class": "istio"}


@pytest.fixture
def layout(tmp_path):
    made = Layout(tmp_path).create()
    save_settings(made, ClusterSettings())
    return made


@pytest.fixture
async def client(layout):
    async with Cluster(ClusterOptions((), scheduler=False, listen=True)) as cluster:
        layout.kubeconfig.symlink_to(cluster.kubeconfig)
        yield cluster.client()


@pytest.mark.ci
async def test_a_volume_that_no_object_names_is_reported(layout, client):
    volumes = layout.node / "volumes"
    for name in ("pvc-bound", "pvc-adopted", "pvc-lost"):
        (volumes / name).mkdir(parents=True)
    for name, path in (("pvc-bound", "/moved"), ("by-hand", str(volumes / "pvc-adopted"))):
        spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": path}}
        await client.create(PERSISTENTVOLUMES, {"metadata": {"name": name}, "spec": spec})
    (line,) = await object_warnings(layout, ClusterSettings())
    assert line.startswith(f"{volumes / 'pvc-lost'} has lost its PersistentVolume")


@pytest.mark.ci
async def test_an_upgrade_closes_an_ingress_only_with_consent_and_status_names_it(layout, client, monkeypatch):
    for name in ("supervisor_pid", "_launcher", "runs_other_code", "checks", "_adopt_variables"):
        monkeypatch.setattr(procedure, name, Mock())
    monkeypatch.setattr(procedure, "_plan", Mock(side_effect=SextantError("goes on")))

    async def outcome(**flags):
        with pytest.raises(SextantError) as raised:
            await asyncio.to_thread(procedure.upgrade_machine, layout, ClusterSettings(), force=False, **flags)
        return str(raised.value)

    assert await outcome() == "goes on"
    metadata = {"name": "door", "namespace": "default", "annotations": CLOSING}
    spec = {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}
    await client.create(INGRESSES, {"metadata": metadata, "spec": spec})
    assert "--close-ingresses" in await outcome()
    assert await outcome(close_ingresses=True) == "goes on"
    monkeypatch.setattr(procedure, "running_build", lambda _: Build("any", "0.3.0"))
    assert await outcome() == "goes on", "it is closed already"
    (line,) = await object_warnings(layout, ClusterSettings())
    assert line.startswith("Ingress default/door answers 503")


def test_a_cluster_is_recognised_at_each_of_its_addresses():
    settings = ClusterSettings(advertise_address="192.0.2.1", server_names=("site.example",))
    for server in ("192.0.2.1:6443/", "localhost:6443", "Site.example:6443", "127.0.0.1:6443"):
        assert settings.leads_here(f"https://{server}")
    for server in ("192.0.2.2:6443", "192.0.2.1:7443", "site.example"):
        assert not settings.leads_here(f"https://{server}")
    worker = ClusterSettings(advertise_address="192.0.2.4", joined="https://192.0.2.1:6443")
    assert not worker.leads_here("https://192.0.2.4:6443")
