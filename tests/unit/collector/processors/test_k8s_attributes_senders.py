"""The default collector of a cluster takes a pod's identity from its connection."""

import asyncio
import contextlib
import json
import os

import pytest

from sextant._cluster.addons.instrumentation.distributions import JAVA
from sextant._cluster.addons.instrumentation.injection import instrument
from sextant._cluster.defaults.config_files import telemetry_configuration
from sextant._cluster.defaults.scrape_jobs import cluster_jobs
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.kube.client import resources as r
from sextant._systems.collector.component import Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._systems.collector.pdata.payload import Client
from sextant._systems.prometheus.config.sections import Otlp
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.telemetry import Sink
from sextant._tools.testkit.telemetry_data import payload, processor, resources
from tests.support.metrics_servers import translate

pytestmark = pytest.mark.slow

SETTINGS = ClusterSettings(pod_cidr="172.20.0.0/16")
RED, BLUE, AGENT, STRANGER = (f"172.20.0.{number}" for number in (5, 6, 7, 8))
CLAIMS = {"k8s.namespace.name": "blue", "k8s.pod.name": "shop", "k8s.statefulset.name": "db", "k8s_pod_name": "shop"}


@pytest.fixture
async def cluster():
    async with Cluster(ClusterOptions(listen=True, controllers=(), scheduler=False)) as cluster:
        yield cluster


async def add_pod(cluster, namespace, name, address, phase="Running", **metadata):
    client = cluster.client()
    await client.create(r.NAMESPACES, {"metadata": {"name": namespace}})
    await client.create(r.SERVICEACCOUNTS, {"metadata": {"name": "default"}}, namespace)
    pod = {"metadata": {"name": name, **metadata}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    pod = await client.create(r.PODS, pod, namespace)
    await client.update_status(r.PODS, pod | {"status": {"phase": phase, "podIP": address}})
    return pod["metadata"]["uid"]


@contextlib.asynccontextmanager
async def collector(cluster, tmp_path, signal, trusted=()):
    """Yield a function that passes a payload from an address through the default ``k8s_attributes``."""
    layout = Layout(tmp_path).create()
    save_settings(layout, SETTINGS)
    config = yamlio.load(telemetry_configuration(layout).read_bytes())["processors"]["k8s_attributes"]
    config |= {"kube_config_path": str(cluster.kubeconfig), "wait_for_metadata": True}
    if trusted:
        config["verify_senders"]["trusted"] += trusted
    sink = Sink()
    stage = processor("k8s_attributes", json.dumps(config), signal, sink)

    async def send(address, items, attributes):
        await stage.consume(payload(signal, items, attributes).with_client(Client(f"{address}:40000")))
        return sink.payloads[-1]

    async with StandaloneHost("test") as host:
        await stage.start(host)
        yield send
        await stage.stop()


async def identity(send, address, attributes):
    (resource,) = resources(await send(address, [{"body": "x"}], attributes))
    return {key: value for key, value in resource.items() if key.startswith("k8s") and key.endswith("name")}


async def test_what_a_pod_claims_is_replaced(cluster, tmp_path):
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "cache", "uid": "u"}
    await add_pod(cluster, "red", "jaeger-agent", RED, ownerReferences=[owner])  # a name that is excluded by default
    claims = CLAIMS | {"k8s.pod.uid": await add_pod(cluster, "blue", "shop", BLUE), "k8s.node.name": "other"}
    async with collector(cluster, tmp_path, Signal.LOGS) as send:
        own = {"k8s.namespace.name": "red", "k8s.pod.name": "jaeger-agent"}
        assert await identity(send, RED, claims) == own | {"k8s.statefulset.name": "cache"}
        assert await identity(send, RED, {"a": 1}) == own
        for host in ("127.0.0.1", "[::1]", SETTINGS.gateway):
            assert (await identity(send, host, claims)).items() >= CLAIMS.items()


async def test_a_named_collector_speaks_for_others(cluster, tmp_path):
    await add_pod(cluster, "monitoring", "agent", AGENT)
    async with collector(cluster, tmp_path, Signal.LOGS, ["monitoring/default", STRANGER]) as send:
        for address in (AGENT, STRANGER):
            assert (await identity(send, address, CLAIMS)).items() >= CLAIMS.items()
    with pytest.raises(InvalidError, match="NAMESPACE/SERVICE_ACCOUNT"):
        processor("k8s_attributes", "verify_senders: {trusted: [agent]}", Signal.LOGS, Sink())


async def test_a_new_pod_is_awaited_and_a_stranger_has_no_identity(cluster, tmp_path, monkeypatch):
    await add_pod(cluster, "blue", "finished", RED, phase="Succeeded")
    async with collector(cluster, tmp_path, Signal.LOGS) as send:
        monkeypatch.setattr("sextant._systems.collector.processors.k8s_attributes.senders.WAIT_SECONDS", 600)
        early = asyncio.create_task(identity(send, RED, CLAIMS))
        await add_pod(cluster, "red", "new", RED)
        assert (await early)["k8s.namespace.name"] == "red"
        monkeypatch.setattr("sextant._systems.collector.processors.k8s_attributes.senders.WAIT_SECONDS", 0)
        assert await identity(send, STRANGER, CLAIMS) == {}


async def test_a_rootless_nodes_pods_are_told_apart(cluster, tmp_path, monkeypatch):
    await add_pod(cluster, "red", "web", RED)
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    async with collector(cluster, tmp_path, Signal.LOGS) as send:
        assert await identity(send, "127.148.0.5", CLAIMS) == {"k8s.namespace.name": "red", "k8s.pod.name": "web"}
        assert await identity(send, "127.0.0.1", CLAIMS) == CLAIMS


async def test_a_pod_writes_no_series_of_the_cluster_or_of_another_team(cluster, tmp_path):
    await add_pod(cluster, "red", "web", RED)
    settings = Otlp(promote_resource_attributes=["k8s.namespace.name", "k8s.pod.name"])
    jobs = {job["job_name"].partition("/")[0] for job in cluster_jobs(Layout(tmp_path), 6443)}

    async def labels(address, resource, **attributes):
        point = {"as_int": 0, "time_unix_nano": 10**9, "attributes": attributes}
        sent = await send(address, [{"name": "up", "gauge": {"data_points": [point]}}], resource)
        return dict(translate(sent.message(), settings).samples[0].labels)

    async with collector(cluster, tmp_path, Signal.METRICS) as send:
        for job in jobs:
            assert (await labels(RED, {"service.name": job}))["job"] == f"red/{job}"
        for resource in ({"a": 1}, {"service.name": ""}):
            assert (await labels(RED, resource, job="apiserver"))["job"] == "unknown_service"
        forged = await labels(RED, {"service.name": "shop"}, **{"k8s-namespace..name": "blue", "k8s.volume.name": "v"})
        assert forged == {
            "__name__": "up",
            "job": "shop",
            "k8s_namespace_name": "red",
            "k8s_pod_name": "web",
            "k8s_volume_name": "v",
            "exported_k8s_namespace__name": "blue",
        }
        assert (await labels("127.0.0.1", {"service.name": "apiserver"}))["job"] == "apiserver"


@pytest.mark.parametrize("is_on_host", [False, True])
async def test_an_injected_java_agent_is_marked_whatever_its_attributes(cluster, tmp_path, is_on_host):
    async def mark(address, attributes):
        (resource,) = resources(await send(address, [{"body": "x"}], attributes))
        return resource.get("sextant.injected")

    await add_pod(cluster, "blue", "own-agent", BLUE)
    container = {"name": "c", "image": "i"}
    pod = {"metadata": {"name": "java"}, "spec": {"containers": [container], "hostNetwork": is_on_host}}
    instrument(pod, container, JAVA)
    address = SETTINGS.gateway if is_on_host else RED
    pod = await cluster.client().create(r.PODS, pod, "blue")
    await cluster.client().update_status(r.PODS, pod | {"status": {"phase": "Running", "podIP": address}})
    agent = {"telemetry.sdk.language": "java", "telemetry.distro.name": "opentelemetry-java-instrumentation"}
    async with collector(cluster, tmp_path, Signal.LOGS) as send:
        assert await mark(address, agent) == "true"
        assert await mark(address, agent | {"sextant.injected": "false"}) == "true"
        assert await mark(address, {"telemetry.sdk.language": "cpp"}) is None
        assert await mark(BLUE, agent) is None


async def test_the_default_pipeline_adds_up_deltas_once_their_sender_is_known(tmp_path):
    layout = Layout(tmp_path).create()
    save_settings(layout, SETTINGS)
    config = yamlio.load(telemetry_configuration(layout).read_bytes())
    last = config["service"]["pipelines"]["metrics"]["processors"][-1]
    sink = Sink()
    stage = processor(last, json.dumps(config["processors"][last] or {}), Signal.METRICS, sink)
    for second, orders in ((1, 2), (2, 3)):
        delta = {"aggregation_temporality": 1, "data_points": [{"time_unix_nano": second * 10**9, "as_int": orders}]}
        await stage.consume(payload(Signal.METRICS, [{"name": "orders", "sum": delta}]))
    assert [sample.value for sample in translate(sink.payloads[-1].editable(), Otlp()).samples] == [5]
