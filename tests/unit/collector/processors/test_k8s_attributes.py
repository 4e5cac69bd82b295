"""What resources get, from a real API server."""

from typing import Any

import pytest

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.kube.client.resources import PODS
from sextant._systems.collector.component import Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._systems.collector.pdata.payload import Client
from sextant._systems.collector.processors.k8s_attributes.owners import cronjob_name, deployment_name
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.telemetry import Sink
from sextant._tools.testkit.telemetry_data import payload, processor, resources
from tests.support.waits import until

POD: dict[str, Any] = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {
        "name": "shop-1",
        "labels": {
            "app.kubernetes.io/name": "shop",
            "app.kubernetes.io/version": "1.2",
            "tier": "web",
            "pod-template-hash": "6c45f8d6f",
        },
        "annotations": {"resource.opentelemetry.io/team": "red"},
        "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "shop-6c45f8d6f", "uid": "u1"}],
    },
    "spec": {"containers": [{"name": "main", "image": "registry.test/shop:1.2"}]},
}
STATUS = {
    "phase": "Running",
    "podIP": "10.1.2.3",
    "podIPs": [{"ip": "10.1.2.3"}],
    "containerStatuses": [
        {
            "name": "main",
            "image": "shop",
            "imageID": "docker://x@sha256:1",
            "containerID": "containerd://c0",
            "ready": True,
            "restartCount": 0,
        }
    ],
}
METADATA = (
    "k8s.pod.name, k8s.pod.uid, k8s.deployment.name, k8s.namespace.name, service.name, service.version, "
    "container.image.name, container.image.tag, container.id, k8s.container.name, k8s.cluster.uid"
)


@pytest.mark.slow
async def test_pods_are_found_by_address_and_by_attributes() -> None:
    async with Cluster(
        ClusterOptions(listen=True, controllers=("serviceaccount-controller",), scheduler=False)
    ) as cluster:
        client = cluster.client()
        pod = await client.call("POST", "/api/v1/namespaces/default/pods", (), POD)
        await client.call("PUT", "/api/v1/namespaces/default/pods/shop-1/status", (), {**pod, "status": STATUS})
        await client.call(
            "PATCH",
            "/api/v1/namespaces/default",
            (),
            {"metadata": {"labels": {"zone": "z1"}}},
            content_type="application/merge-patch+json",
        )
        config = f"""
            auth_type: kubeConfig
            kube_config_path: {cluster.kubeconfig}
            wait_for_metadata: true
            extract:
              metadata: [{METADATA}]
              labels: [{{key: tier}}, {{key: zone, tag_name: zone, from: namespace}}, {{key_regex: "app.kubernetes.io/(v.*)", tag_name: "label.$1"}}]
              otel_annotations: true
            pod_association:
              - sources: [{{from: resource_attribute, name: host.name}}]
              - sources: [{{from: resource_attribute, name: k8s.pod.name}}, {{from: resource_attribute, name: k8s.namespace.name}}]
              - sources: [{{from: connection, name: ip}}]
        """  # noqa: E501
        sink = Sink()
        stage = processor("k8s_attributes", config, Signal.LOGS, sink)
        async with StandaloneHost("test") as host:
            await stage.start(host)
            log = [{"body": "x"}]
            await stage.consume(payload(Signal.LOGS, log, {"host.name": "web"}).with_client(Client("10.1.2.3:40000")))
            await stage.consume(payload(Signal.LOGS, log, {"k8s.pod.name": "shop-1", "k8s.namespace.name": "default"}))
            await stage.consume(payload(Signal.LOGS, log, {"a": 1}).with_client(Client("10.9.9.9")))
            await stage.stop()
    expected = {
        "k8s.pod.name": "shop-1",
        "k8s.pod.uid": pod["metadata"]["uid"],
        "k8s.deployment.name": "shop",
        "k8s.namespace.name": "default",
        "service.name": "shop",
        "service.version": "1.2",
        "container.image.name": "registry.test/shop",
        "container.image.tag": "1.2",
        "container.id": "c0",
        "k8s.container.name": "main",
        "k8s.pod.label.tier": "web",
        "zone": "z1",
        "label.version": "1.2",
        "team": "red",
    }
    by_address, by_name, unknown = (resources(given)[0] for given in sink.payloads)
    assert by_address.pop("k8s.cluster.uid")
    assert by_address == {"host.name": "web", **expected}
    assert by_name.pop("k8s.cluster.uid")
    assert by_name == expected
    assert unknown == {"a": 1}


@pytest.mark.parametrize(
    ("address", "host"),
    [
        ("10.1.2.3:9", "10.1.2.3"),
        ("[::ffff:10.1.2.3]:9", "10.1.2.3"),
        ("[fd00::1]:9", "fd00::1"),
        ("fd00::1", "fd00::1"),
    ],
)
async def test_passthrough_only_adds_the_address(address: str, host: str) -> None:
    sink = Sink()
    stage = processor("k8s_attributes", "passthrough: true", Signal.TRACES, sink)
    await stage.start(None)  # type: ignore[arg-type]
    await stage.consume(payload(Signal.TRACES, [{"name": "x"}]).with_client(Client(address)))
    assert resources(sink.payloads[0]) == [{"k8s.pod.ip": host}]


def test_owners_of_owners_by_their_names() -> None:
    assert deployment_name("web-shop-6c45f8d6f", POD) == "web-shop"
    assert deployment_name("web-standalone", POD) == ""
    pod = {"metadata": {"creationTimestamp": "2024-01-01T00:00:05Z"}}
    assert cronjob_name("backup-28401120", pod) == "backup"
    assert cronjob_name("backup-20240101", pod) == ""


@pytest.mark.parametrize(
    ("config", "problem"),
    [
        ("extract: {metadata: [x]}", '"x" is not a supported metadata field'),
        ("extract: {labels: [{key: a, key_regex: b}]}", "only one option is expected"),
        ("extract: {labels: [{key: a, from: x}]}", "x is not a valid choice for From"),
        (
            (
                "pod_association: [{sources: [{from: connection}, {from: connection}, {from: connection}, {from: "
                "connection}, {from: connection}]}]"
            ),
            "too many association sources. limit is 4",
        ),
    ],
)
def test_mistakes(config: str, problem: str) -> None:
    with pytest.raises(InvalidError, match=problem):
        processor("k8s_attributes", config, Signal.TRACES, Sink())


@pytest.mark.slow
async def test_a_deleted_pod_is_freed_although_no_telemetry_arrives(monkeypatch) -> None:
    monkeypatch.setattr("sextant._systems.collector.processors.k8s_attributes.processor._EXPIRY_SECONDS", 0.01)
    options = ClusterOptions(listen=True, controllers=("serviceaccount-controller",), scheduler=False)
    async with Cluster(options) as cluster, StandaloneHost("test") as host:
        client = cluster.client()
        await client.create(PODS, POD, "default")
        access = f"auth_type: kubeConfig, kube_config_path: {cluster.kubeconfig}"
        config = f"{{{access}, wait_for_metadata: true, pod_delete_grace_period: 10ms}}"
        stage = processor("k8s_attributes", config, Signal.LOGS, Sink())
        await stage.start(host)
        assert stage._view._pods
        await client.delete(PODS, "shop-1", "default")
        await until(lambda: not stage._view._pods)
        await stage.stop()
