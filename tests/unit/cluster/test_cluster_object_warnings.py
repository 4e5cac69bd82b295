"""What ``status``, ``upgrade`` and ``console`` find out about a running cluster."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.supervision.object_warnings import object_warnings
from sextant._cluster.supervision.upgrade_journal import own_build
from sextant._cluster.upgrade import changed_workloads, procedure, stopped_traffic
from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.client.resources import (
    CONFIGMAPS,
    DEPLOYMENTS,
    INGRESSCLASSES,
    INGRESSES,
    NAMESPACES,
    NETWORKPOLICIES,
    PERSISTENTVOLUMES,
    PODS,
    SECRETS,
    SERVICEACCOUNTS,
    SERVICES,
)
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.ingresses import annotated, certificate, ingress, ingress_class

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


@pytest.fixture
def outcome(layout, monkeypatch):
    """Runs an upgrade up to its first change, and returns its error or "goes on"."""
    for name in ("supervisor_pid", "_launcher", "runs_other_code", "checks", "_adopt_variables"):
        monkeypatch.setattr(procedure, name, Mock())
    monkeypatch.setattr(procedure, "running_build", lambda _: own_build())
    monkeypatch.setattr(procedure, "_plan", Mock(side_effect=SextantError("goes on")))

    async def run(force=False):
        with pytest.raises(SextantError) as raised:
            await asyncio.to_thread(procedure.upgrade_machine, layout, ClusterSettings(), force=force)
        return str(raised.value)

    return run


async def create(client, resource, *objects):
    for obj in objects:
        await client.create(resource, obj, obj["metadata"].get("namespace", ""))


async def create_namespaces(client, *names):
    await create(client, NAMESPACES, *({"metadata": {"name": name}} for name in names))


@pytest.mark.ci
async def test_a_refused_mesh_config_stops_an_upgrade_and_status_names_it(layout, client, outcome, capsys):
    await create_namespaces(client, "istio-system")
    stored = {"metadata": {"name": "istio", "namespace": "istio-system"}, "data": {"mesh": "connectTimeout: 3s"}}
    await client.create(CONFIGMAPS, stored)
    assert (await outcome(), await object_warnings(layout, ClusterSettings())) == ("goes on", [])
    await client.update(CONFIGMAPS, stored | {"data": {"mesh": "discoverySelectors: [{}]"}})
    assert "the mesh would not start" in await outcome()
    assert "istio-system/istio will keep the mesh from starting: discoverySelectors" in capsys.readouterr().err
    assert await outcome(force=True) == "goes on"
    (line,) = await object_warnings(layout, ClusterSettings())
    assert "keeps its last valid settings, and cannot start again: discoverySelectors is not" in line


@pytest.mark.ci
async def test_an_upgrade_names_the_ingresses_that_lose_a_host_or_a_secret(client, outcome, capsys):
    await create_namespaces(client, "istio-system", "blue", "red")
    await client.create(INGRESSCLASSES, ingress_class())
    shared = annotated(certificate("istio-system/shared", "c.test"), "shared-with", "red")
    await create(client, SECRETS, certificate("istio-system/private", "b.test"), shared)
    with_tls = (ingress("red/b", host="b.test", tls="private"), ingress("red/c", host="c.test", tls="shared"))
    await create(client, INGRESSES, ingress("blue/a"), ingress("red/a", "/login"), *with_tls)
    assert await outcome() == "goes on"
    host, secret = capsys.readouterr().err.splitlines()
    assert "red/a will not be served as written: namespace blue already serves a.test" in host
    assert "red/b will not be served as written: the TLS Secret istio-system/private lacks" in secret
    assert ("sextant.dev/shared-hosts=true" in host, "sextant.dev/shared-with=red" in secret) == (True, True)


@pytest.mark.ci
async def test_an_upgrade_names_the_policies_whose_pods_lose_dns(client, outcome, capsys):
    def policy(key, selector=None, types=("Egress",), **spec):
        spec |= {"podSelector": {"matchLabels": selector or {}}, "policyTypes": list(types)}
        return {"metadata": dict(zip(("namespace", "name"), key.split("/"), strict=True)), "spec": spec}

    await create_namespaces(client, "blue", "red")
    to_dns = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}}}
    await create(
        client,
        NETWORKPOLICIES,
        policy("blue/closed"),
        policy("blue/dns", egress=[{"to": [to_dns], "ports": [{"port": 53, "protocol": "UDP"}]}]),
        policy("red/incoming", types=["Ingress"]),
        policy("red/open", {"app": "web"}, egress=[{}]),
        policy("red/outside", {"app": "job"}, egress=[{"to": [{"ipBlock": {"cidr": "0.0.0.0/0"}}]}]),
    )
    assert await outcome() == "goes on"
    (line,) = capsys.readouterr().err.splitlines()
    assert "NetworkPolicy red/outside will resolve no names" in line
    assert line.endswith("allow port 53, UDP and TCP, to the pods k8s-app=kube-dns in kube-system")


def compose_workload(name, **pod):
    labels = {"app": name}
    container = {"name": "app", "image": "app:1"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container], **pod}}
    metadata = {"name": name, "namespace": "default", "annotations": {"sextant.dev/compose-service": name}}
    return {"metadata": metadata, "spec": {"replicas": 0, "selector": {"matchLabels": labels}, "template": template}}


@pytest.mark.ci
async def test_an_upgrade_names_only_the_steps_that_apply(layout, client, outcome, capsys, monkeypatch):
    def named(name, **more):
        return {"name": name, "namespace": "default", **more}

    monkeypatch.setattr(changed_workloads, "os", Mock(geteuid=lambda: 1000))
    monkeypatch.setattr(changed_workloads, "_gained_controllers", lambda _layout: {"memory"})
    assert (await outcome(), capsys.readouterr().err) == ("goes on", "")

    facade = named("web-port-8080", labels={"sextant.dev/facade-of": "web"})
    await create(client, SERVICES, {"metadata": facade, "spec": {"ports": [{"port": 8080}]}})
    backend = {"defaultBackend": {"service": {"name": "web-port-8080", "port": {"number": 8080}}}}
    await create(client, INGRESSES, {"metadata": named("door", annotations=CLOSING), "spec": backend})
    filtered = compose_workload("new", securityContext={"seccompProfile": {"type": "RuntimeDefault"}})
    await create(client, DEPLOYMENTS, compose_workload("old"), filtered)
    await create(client, SERVICEACCOUNTS, {"metadata": named("default")})
    for name, limits in (("limited", {"memory": "1Gi"}), ("free", {})):
        container = {"name": "app", "image": "other-web-port-8080", "resources": {"limits": limits}}
        await create(client, PODS, {"metadata": named(name), "spec": {"containers": [container]}})
    retries = {"implicit": {"codes": [503]}, "explicit": {"attempts": 2}}
    routes = [{"metadata": named(name), "spec": {"rules": [{"retry": retry}]}} for name, retry in retries.items()]
    monkeypatch.setattr(stopped_traffic, "_http_routes", AsyncMock(return_value=routes))
    (layout.node / "volumes").mkdir(parents=True)
    (layout.node / "volumes/pvc-1").symlink_to("/usr/share")

    assert await outcome() == "goes on"
    assert [line.removeprefix("warning: ").partition(":")[0] for line in capsys.readouterr().err.splitlines()] == [
        "Ingress default/door names the Service web-port-8080, which will be deleted",
        "the next 'dev' will recreate default/old, with a seccomp filter",
        "new pods will not start on one volume",
        "the memory limits of default/limited will hold after the next 'down' and 'up'",
        "Ingress default/door will answer 503 until you remove a restriction",
        "HTTPRoute default/implicit will retry once, not twice",
    ]


@pytest.mark.ci
async def test_status_names_a_closed_ingress(layout, client):
    metadata = {"name": "door", "namespace": "default", "annotations": CLOSING}
    spec = {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}
    await client.create(INGRESSES, {"metadata": metadata, "spec": spec})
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
