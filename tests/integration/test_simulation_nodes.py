"""Simulated nodes: default and chosen outcomes, isolation from the host, and lost nodes."""

import random
import socket

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import DEPLOYMENTS, NODES, PERSISTENTVOLUMES, PODS, SECRETS, SERVICES
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister
from sextant._systems.kubernetes.apiserver.objects.lookup import RegistryLookup
from sextant._systems.kubernetes.apiserver.proxy.kubelets import KubeletClients
from sextant._systems.kubernetes.apiserver.webhooks.services import ServiceResolver, UnreachableServiceError
from sextant._tools.simulation.node_pool import UnknownNodeError
from sextant._tools.simulation.nodes import NodeSpec, Taint
from sextant._tools.simulation.outcomes import PodRule
from sextant._tools.simulation.runtime import SimulatedRuntime
from tests.support.simulation import by_name, condition, create, pod, simulated, warnings, workload


async def ready(cluster):
    return {name for name, found in (await by_name(cluster)).items() if condition(found) == "True"}


async def main_status(cluster, name):
    return (await by_name(cluster))[name]["status"]["containerStatuses"][0]


async def log(cluster, name, query=""):
    response = await cluster.client().transport.request("GET", f"/api/v1/namespaces/default/pods/{name}/log{query}")
    return response.body.decode()


def demanding_pod(port, host_path):
    target = {"host": "127.0.0.1", "port": port}
    claim = {"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}
    volumes = [
        {"name": "host", "hostPath": {"path": str(host_path), "type": "DirectoryOrCreate"}},
        {"name": "memory", "emptyDir": {"medium": "Memory"}},
        {"name": "csi", "csi": {"driver": "absent.example"}},
        {"name": "image", "image": {"reference": "data:1"}},
        {"name": "claim", "ephemeral": {"volumeClaimTemplate": claim}},
    ]
    container = {
        "imagePullPolicy": "Never",
        "startupProbe": {"tcpSocket": target},
        "livenessProbe": {"httpGet": target},
        "readinessProbe": {"httpGet": target, "initialDelaySeconds": 60},
        "lifecycle": {"postStart": {"httpGet": target}, "preStop": {"httpGet": target}},
        "securityContext": {"runAsNonRoot": True},
        "volumeMounts": [{"name": one["name"], "mountPath": f"/{one['name']}", "subPath": "a"} for one in volumes],
    }
    inits = [{"name": "sidecar", "image": "a", "restartPolicy": "Always"}, {"name": "init", "image": "a"}]
    return pod("demanding", container=container, volumes=volumes, initContainers=inits, hostUsers=False)


async def test_a_container_without_a_program_keeps_no_variables_of_services(monkeypatch):
    async def note_variables(runtime, body):
        variables.extend(entry["key"] for entry in body["config"]["envs"])
        return await create_container(runtime, body)

    variables = []
    create_container = SimulatedRuntime._create
    monkeypatch.setattr(SimulatedRuntime, "_create", note_variables)
    async with simulated() as cluster:
        await create(
            cluster, SERVICES, {"metadata": {"name": "shop", "namespace": "default"}, "spec": {"ports": [{"port": 80}]}}
        )
        await create(cluster, PODS, pod("web", container={"env": [{"name": "OWN", "value": "$(SHOP_PORT)"}]}))
        assert (await ready(cluster), variables) == ({"web"}, ["OWN"])


async def test_a_pod_runs_and_ends_without_touching_the_host(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        async with simulated() as cluster:
            await create(cluster, PODS, demanding_pod(listener.getsockname()[1], tmp_path / "host"))
            assert await ready(cluster) == {"demanding"}, await warnings(cluster)
            assert len(await by_name(cluster, PERSISTENTVOLUMES)) == 1
            assert not [path for path in cluster.directory.rglob("*") if path.is_socket() or path.is_mount()]
            await cluster.client().delete(PODS, "demanding", "default")
            await cluster.settle()
            assert await by_name(cluster) == await by_name(cluster, PERSISTENTVOLUMES) == {}
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()
    assert not (tmp_path / "host").exists()


async def test_a_deleted_pod_is_terminating_for_a_moment():
    async with simulated(clock=VirtualClock()) as cluster:
        await create(cluster, PODS, pod("web"))
        deleted_at = cluster.clock.monotonic()
        await cluster.client().delete(PODS, "web", "default")
        await cluster.settle()
        assert await by_name(cluster) == {}
        assert cluster.clock.monotonic() - deleted_at >= 0.5


async def test_a_pod_waits_for_its_secret_and_key():
    variable = {"name": "A", "valueFrom": {"secretKeyRef": {"name": "login", "key": "password"}}}
    mounts = {"volumeMounts": [{"name": "login", "mountPath": "/login"}]}
    mounting = pod("mounting", container=mounts, volumes=[{"name": "login", "secret": {"secretName": "login"}}])
    async with simulated() as cluster:
        await create(cluster, PODS, mounting, pod("reading", container={"env": [variable]}))
        await cluster.advance(86400)
        assert not await ready(cluster)
        assert 'MountVolume.SetUp failed for volume "login" : secret "login" not found' in await warnings(cluster)
        await create(cluster, SECRETS, {"metadata": {"name": "login", "namespace": "default"}})
        await cluster.advance(5)
        assert await ready(cluster) == {"mounting"}
        waiting = (await main_status(cluster, "reading"))["state"]["waiting"]
        assert waiting["reason"] == "CreateContainerConfigError"
        assert "password" in waiting["message"]


async def test_annotations_and_rules_choose_outcomes():
    pods = [
        pod("slow", {"start-delay": "2m"}),
        pod("warming", {"ready-after": "4m"}),
        pod("unready", {"ready": "false"}),
        pod("crashing", {"exit-code": "3", "logs": "één\ntwo"}),
        pod("hungry", {"oom-killed": "true", "run-for": "1m"}, restartPolicy="Never"),
        pod("private", container={"image": "private/app:2"}),
        pod("typo", {"exitcode": "1"}),
    ]
    async with simulated(clock=VirtualClock(), pod_rules=[PodRule("private/*", pull_error="access denied")]) as cluster:
        await create(cluster, PODS, *pods)
        assert await ready(cluster) == {"hungry"}
        assert (await main_status(cluster, "private"))["state"]["waiting"]["reason"] == "ImagePullBackOff"
        assert "unknown annotation simulation.sextant.dev/exitcode" in await warnings(cluster)
        await cluster.advance(180)
        assert await ready(cluster) == {"slow"}
        assert (await main_status(cluster, "hungry"))["state"]["terminated"]["reason"] == "OOMKilled"
        crashing = await main_status(cluster, "crashing")
        assert crashing["state"]["waiting"]["reason"] == "CrashLoopBackOff"
        assert (crashing["restartCount"], crashing["lastState"]["terminated"]["exitCode"]) == (5, 3)
        assert await log(cluster, "crashing", "?previous=true") == "één\ntwo\n"
        assert await log(cluster, "slow") == ""
        await cluster.advance(60)
        assert await ready(cluster) == {"slow", "warming"}
        for value, expected in (("false", set()), ("true", {"slow", "warming", "unready"})):
            for name in ("slow", "warming", "unready"):
                patch = {"metadata": {"annotations": {"simulation.sextant.dev/ready": value}}}
                await cluster.client().patch(PODS, name, patch, "default")
            await cluster.settle()
            assert await ready(cluster) == expected


async def test_pods_follow_the_nodes_description_and_their_addresses_are_never_dialed():
    gpu = NodeSpec("gpu", "east", {"node-role.kubernetes.io/gpu": ""}, [Taint("gpu")], {"nvidia.com/gpu": 1})
    training = pod(
        "training",
        container={"resources": {"limits": {"nvidia.com/gpu": "1"}}},
        tolerations=[{"key": "gpu", "operator": "Exists"}],
        nodeSelector={"topology.kubernetes.io/zone": "east", "node-role.kubernetes.io/gpu": ""},
    )
    async with simulated(nodes=[gpu, NodeSpec("small", capacity={"pods": 2})]) as cluster:
        await create(cluster, PODS, training, pod("a"), pod("b"), pod("c"))
        assert await ready(cluster) == {"training", "a", "b"}
        addresses = {found["status"].get("podIP") for found in (await by_name(cluster)).values()} - {None}
        assert len(addresses) == 3
        await create(cluster, SERVICES, {**pod("a"), "spec": {"selector": {"app": "a"}, "ports": [{"port": 443}]}})
        server = cluster.api.server  # neither look-up below opens a connection
        resolver = ServiceResolver(ObjectLister(server.registry), random.Random(0), server.dialer)
        with pytest.raises(UnreachableServiceError, match="simulated pod"):
            await resolver.address("default", "a", 443)
        clients = KubeletClients(RegistryLookup(server.registry), None, server.clock, server.dialer)
        with pytest.raises(StatusError, match="simulated pod"):
            await clients.backend(f"http://{addresses.pop()}:80")


async def test_a_lost_node_has_its_pods_evicted_unless_it_returns_in_time():
    async with simulated(2, VirtualClock()) as cluster:
        await create(cluster, DEPLOYMENTS, workload("web"))
        [(name, first)] = (await by_name(cluster)).items()
        node = first["spec"]["nodeName"]
        await cluster.advance(3600)
        await cluster.lose_node(node)
        await cluster.advance(30)
        assert await ready(cluster) == {name}
        await cluster.advance(30)
        assert condition((await by_name(cluster, NODES))[node]) == "Unknown"
        assert not await ready(cluster)
        await cluster.restore_node(node)
        await cluster.settle()
        assert await ready(cluster) == {name}
        assert (await main_status(cluster, name))["restartCount"] == 0

        await cluster.lose_node(node)
        await cluster.advance(360)
        [replacement] = await ready(cluster)
        assert "deletionTimestamp" in (await by_name(cluster))[name]["metadata"]
        await cluster.client().delete(NODES, node)
        await cluster.advance(120)
        assert list(await by_name(cluster)) == [replacement]
        await cluster.restore_node(node)
        await cluster.settle()
        assert not (await by_name(cluster, NODES))[node]["spec"].get("taints")
        assert not list((cluster.directory / "nodes" / node / "logs").iterdir())
        with pytest.raises(UnknownNodeError, match="node-1, node-2"):
            await cluster.lose_node("other")


async def test_a_start_delay_does_not_begin_again_when_a_lost_node_returns():
    async with simulated(clock=VirtualClock()) as cluster:
        await create(cluster, PODS, pod("slow", {"start-delay": "10m"}))
        await cluster.advance(500)
        await cluster.lose_node("node-1")
        await cluster.restore_node("node-1")
        await cluster.settle()
        assert not await ready(cluster)
        await cluster.advance(100)
        assert await ready(cluster) == {"slow"}
