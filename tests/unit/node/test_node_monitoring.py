"""What monitoring agents read from a node: the kubelet API's statistics and the pod-resources socket."""

import random
from contextlib import AsyncExitStack
from functools import partial

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.client import resources as r
from sextant._shared.wire.grpc import GrpcChannel, GrpcError
from sextant._shared.wire.grpc.stubs import Stub
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.tls import ClientTLS
from sextant._systems.kubernetes.apiserver.pki.certificates import Subject, issue, new_authority
from sextant._systems.kubernetes.node.config import KubeletTLS
from sextant._systems.kubernetes.node.kubeletconfig import read_kubelet_configuration
from sextant._systems.kubernetes.node.plugins import protocols
from sextant._systems.kubernetes.node.plugins.podresources import LISTER, SCHEMA
from tests.unit.node.test_node_plugins import WIDGET, plugin

pytestmark = pytest.mark.slow


@pytest.fixture
async def get(world, tmp_path):
    """Starts the agent with its API, and returns a function that reads a page of it as an administrator."""
    now = SystemClock().now()
    authority = new_authority("ca", now)
    pair = issue(authority, Subject("admin", ("system:masters",), ("127.0.0.1",), True, True), now)
    files = [tmp_path / name for name in ("tls.crt", "tls.key", "ca.crt")]
    for file, pem in zip(files, (pair.certificate_pem, pair.key_pem, authority.certificate_pem), strict=True):
        file.write_bytes(pem)
    (tmp_path / "kubelet.yaml").write_text("{systemReserved: {cpu: 100m}, evictionHard: {nodefs.available: 0.01%}}")
    await world.start(read_kubelet_configuration(tmp_path / "kubelet.yaml"), tls=KubeletTLS(*files), kubelet_port=0)
    tls = ClientTLS(ca_file=str(files[2]), cert_file=str(files[0]), key_file=str(files[1]))
    client = HttpClient(f"https://127.0.0.1:{world.agent.kubelet_addresses[0][1]}", tls)

    async def read(path):
        response = await client.request("GET", path)
        assert response.status == 200, response.body
        return response.body.decode()

    yield read
    await client.close()
    await world.agent.stop()


async def test_probes_are_counted_until_their_pod_goes(world, get):
    async def command(_container, words):
        return "", int(words == ["false"])

    world.runtime.commands = command
    probes = {"livenessProbe": {"exec": {"command": ["true"]}}, "readinessProbe": {"exec": {"command": ["false"]}}}
    uid = (await world.create(world.pod_of("web", world.container("main", **probes))))["metadata"]["uid"]
    labels = 'container="main",namespace="default",pod="web"'

    async def has_all():
        series = {line.rpartition(" ")[0] for line in (await get("/metrics/probes")).splitlines()}
        return series >= {
            f'prober_probe_total{{{labels},pod_uid="{uid}",probe_type="Liveness",result="successful"}}',
            f'prober_probe_total{{{labels},pod_uid="{uid}",probe_type="Readiness",result="failed"}}',
            f'prober_probe_duration_seconds_count{{{labels},probe_type="Liveness"}}',
        }

    async def has_none():
        return uid not in await get("/metrics/probes")

    await world.until(has_all, 30)
    await world.delete("web")
    await world.until(has_none, 60)


async def test_health_checks_and_the_configuration(get):
    assert [await get(path) for path in ("/healthz", "/healthz/ping")] == ["ok", "ok"]
    slis = (await get("/metrics/slis")).splitlines()
    assert 'kubernetes_healthchecks_total{name="ping",status="success",type="healthz"} 2' in slis
    assert 'kubernetes_healthcheck{name="ping",type="healthz"} 1' in slis
    config = orjson.loads(await get("/configz"))["kubeletconfig"]
    assert (config["systemReserved"], config["evictionHard"]) == ({"cpu": "100m"}, {"nodefs.available": "0.01%"})
    assert (config["evictionPressureTransitionPeriod"], config["kubeReserved"]["pid"]) == ("5m0s", "1000")


async def test_the_machine_in_the_summary_and_in_cadvisor(world, get):
    node = orjson.loads(await get("/stats/summary"))["node"]
    assert not [link for link in node["network"]["interfaces"] if link["name"].startswith(("lo", "veth"))]
    assert 0 < node["rlimit"]["curproc"] < node["rlimit"]["maxpid"]
    assert node["fs"]["inodesUsed"] + node["fs"]["inodesFree"] == node["fs"]["inodes"]
    root = 'container="",id="/",image="",name="",namespace="",pod=""'
    page = await get("/metrics/cadvisor")
    assert f"container_last_seen{{{root}}} {int(world.clock.now())}\n" in page
    for link in node["network"]["interfaces"]:
        assert f'container_network_receive_bytes_total{{{root},interface="{link["name"]}"}}' in page


async def test_volumes_in_the_summary_and_claims_in_the_metrics(world, get, tmp_path):
    (tmp_path / "disk").mkdir()
    size, modes = {"storage": "1Gi"}, ["ReadWriteOnce"]
    terms = [{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}]
    source = {"local": {"path": str(tmp_path / "disk")}, "nodeAffinity": {"required": {"nodeSelectorTerms": terms}}}
    spec = {"accessModes": modes, "capacity": size, "claimRef": {"name": "data", "namespace": "default"}, **source}
    await world.client.create(r.PERSISTENTVOLUMES, {"metadata": {"name": "pv"}, "spec": spec})
    spec = {"accessModes": modes, "resources": {"requests": size}, "volumeName": "pv"}
    claim = await world.client.create(r.PERSISTENTVOLUMECLAIMS, {"metadata": {"name": "data"}, "spec": spec}, "default")
    await world.client.update_status(r.PERSISTENTVOLUMECLAIMS, {**claim, "status": {"phase": "Bound"}})
    volumes = [{"name": "cache", "emptyDir": {}}, {"name": "db", "persistentVolumeClaim": {"claimName": "data"}}]
    mounts = [{"name": name, "mountPath": f"/{name}"} for name in ("cache", "db")]
    for name in ("a", "b"):
        await world.create(world.pod_of(name, world.container(name, volumeMounts=mounts), volumes=volumes))
        await world.until_ready(name)
    cache = next(mount for mount in world.running("a").config["mounts"] if mount["containerPath"] == "/cache")

    async def storage():
        pods = orjson.loads(await get("/stats/summary"))["pods"]
        (pod,) = [pod for pod in pods if pod["podRef"]["name"] == "a"]
        return {volume["name"]: volume for volume in pod.get("volume", ())}, pod.get("ephemeral-storage")

    before, _ = await storage()
    assert before["db"]["pvcRef"] == {"name": "data", "namespace": "default"}
    (tmp_path / cache["hostPath"] / "file").write_bytes(random.Random(0).randbytes(1 << 20))
    assert (await storage())[0] == before, "it is measured once a minute"
    await world.clock.advance(61)
    after, ephemeral = await storage()
    assert ephemeral["usedBytes"] == after["cache"]["usedBytes"] >= 1 << 20
    lines = [line for line in (await get("/metrics")).splitlines() if line.startswith("kubelet_volume_stats_capacity")]
    labels = 'namespace="default",persistentvolumeclaim="data"'
    assert lines == [f"kubelet_volume_stats_capacity_bytes{{{labels}}} {after['db']['capacityBytes']}"]


async def test_the_pod_resources_socket_names_each_containers_devices(world):
    await world.start()
    socket = world.directory / "pod-resources/kubelet.sock"
    await world.until(socket.is_socket, 5)
    devices = [
        {"ID": "a", "health": "Healthy", "topology": {"nodes": [{"ID": 1}]}},
        {"ID": "b", "health": "Unhealthy"},
        {"ID": "c", "health": "Healthy"},
    ]
    answers = {"ListAndWatch": {"devices": devices}, "Allocate": {"containerResponses": [{}]}}
    directory, channel = world.directory / "device-plugins", GrpcChannel(f"unix://{socket}")
    lister = Stub(channel, SCHEMA, LISTER)

    async def is_offered():
        """A registered resource has no devices until its plug-in has listed them."""
        return (await world.client.get(r.NODES, "node-1"))["status"]["allocatable"].get(WIDGET) == "2"

    async with plugin(directory / "w.sock", answers), AsyncExitStack() as stack:
        stack.push_async_callback(channel.close)
        request = {"version": "v1beta1", "endpoint": "w.sock", "resourceName": WIDGET}
        await protocols.call(directory / "kubelet.sock", protocols.DEVICE_REGISTRATION, "Register", request)
        await world.until(is_offered)
        world.runtime.outcomes = {"setup": [0], "once": [0]}
        inits = [world.container("setup"), world.container("side", restartPolicy="Always")]
        main = world.container("main", resources={"limits": {WIDGET: "1"}})
        await world.create(world.pod_of("web", main, initContainers=inits))
        await world.create(world.pod_of("done", world.container("once"), restartPolicy="Never"))
        await world.until(partial(world.running, "main"))
        await world.until_phase("done", "Succeeded")
        (pod,) = (await lister.call("List", {}))["podResources"]
        assert (await lister.call("Get", {"podName": "web", "podNamespace": "default"}))["podResources"] == pod
        allocatable = (await lister.call("GetAllocatableResources", {}))["devices"]
        with pytest.raises(GrpcError, match="pod web in namespace other not found"):
            await lister.call("Get", {"podName": "web", "podNamespace": "other"})
    assert [entry["deviceIds"] for entry in allocatable] == [["a"], ["c"]]
    assert [int(node["ID"]) for node in allocatable[0]["topology"]["nodes"]] == [1]
    assert {one["name"]: one["devices"] for one in pod["containers"]} == {"side": [], "main": allocatable[:1]}
