"""Reading a snapshot: rights, redaction, limits and a source that fails."""

import base64
import gzip
import socket
from dataclasses import replace

import orjson
import pytest

from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import ClientConfig, load_file
from sextant._shared.kube.client.resources import (
    CONFIGMAPS,
    CORE_EVENTS,
    LEASES,
    NAMESPACES,
    NODES,
    PODS,
    ROLEBINDINGS,
    SECRETS,
    SERVICEACCOUNTS,
    ResourceType,
)
from sextant._shared.wire.http.messages import ClientResponse, Headers
from sextant._tools.plan import source
from sextant._tools.plan.model import Gap, PlanError
from sextant._tools.plan.redaction import RELEASE_TYPE, Redactor
from sextant._tools.plan.snapshot_file import load, save
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.simulation.nodes import default_nodes

pytestmark = pytest.mark.ci

PASSWORD = "correct-horse-battery"
APISERVICES = ResourceType("apiregistration.k8s.io", "v1", "apiservices", "APIService", namespaced=False)


@pytest.fixture
async def cluster(tmp_path):
    options = ClusterOptions(listen=True, nodes=default_nodes(2), audit_log=tmp_path / "audit.log")
    async with Cluster(options) as running:
        client = running.client()
        for name in "abc":
            await client.create(NAMESPACES, {"metadata": {"name": name}})
        await running.settle()
        for name in "abc":
            container = {"name": "web", "image": "web", "args": ["-v"], "resources": {"requests": {"cpu": "1"}}}
            await client.create(PODS, {"metadata": {"name": "web"}, "spec": {"containers": [container]}}, name)
        await running.settle()
        yield running


async def read(client, namespaces=(), wanted=()):
    return await source.read_snapshot(
        client,
        context="prod",
        default_namespace="a",
        namespaces=namespaces,
        wanted=wanted,
        redactor=Redactor(),
        progress=lambda _: None,
    )


async def read_remote(config):
    client = connect(config, user_agent="planner")
    try:
        return await read(client)
    finally:
        await client.close()


def names(objects, key="name"):
    return sorted(obj["metadata"][key] for obj in objects)


def b64(data):
    return base64.b64encode(data).decode()


class Faulty:
    """Answers the first ``times`` requests whose target contains ``text`` with ``status``."""

    def __init__(self, cluster, text, status, times=1000):
        self.inner, self.text, self.status, self.times = cluster.client(), text, status, times
        self.client = replace(self.inner, transport=self)

    async def request(self, method, target, **options):
        if self.text not in target or not self.times:
            return await self.inner.transport.request(method, target, **options)
        self.times -= 1
        return ClientResponse(self.status, Headers([] if self.status == 500 else [("retry-after", "0")]), b"it broke")


async def test_the_audit_log_has_only_reads(cluster, tmp_path):
    large = {"text": "x" * 300_000}  # so that the list is compressed
    await cluster.client().create(CONFIGMAPS, {"metadata": {"name": "large"}, "data": large}, "a")
    snapshot = await read_remote(load_file(cluster.kubeconfig).client_config())
    assert (snapshot.gaps, snapshot.namespaces, snapshot.other_pods) == ([], None, [])
    assert names(snapshot.of(PODS), "namespace") == ["a", "b", "c"]
    assert large in [obj["data"] for obj in snapshot.of(CONFIGMAPS)]
    assert snapshot.of(CORE_EVENTS) == snapshot.of(LEASES) == []
    await cluster.advance(2)
    events = map(orjson.loads, (tmp_path / "audit.log").read_bytes().splitlines())
    assert {event["verb"] for event in events if event.get("userAgent") == "planner"} == {"get", "list"}


async def test_the_client_sends_nothing_but_reads(cluster):
    client, path = source.read_only(cluster.client()), PODS.path("a", "web")
    attempts = [
        send(method, path) for send in (client.request, client.stream) for method in ("POST", "PUT", "PATCH", "DELETE")
    ]
    attempts += [client.websocket(path), client.transport.upgrade("GET", path)]
    attempts += [client.transport.request("GET", path, headers=[("Upgrade", "websocket")])]
    for attempt in attempts:
        with pytest.raises(PlanError, match="only reads"):
            await attempt


async def test_view_in_two_namespaces(cluster):
    binding = {
        "metadata": {"name": "view"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "User", "name": "ann"}],
    }
    for namespace in "ab":
        await cluster.client().create(ROLEBINDINGS, binding, namespace)
    await cluster.settle()
    ann = cluster.client("ann", ("system:authenticated",))
    for snapshot in (await read(ann, ["a", "b"]), await read(ann, wanted=["b", "c"])):
        assert (snapshot.namespaces, snapshot.other_pods) == (("a", "b"), None)
        assert names(snapshot.of(NAMESPACES)) == names(snapshot.of(PODS), "namespace") == ["a", "b"]
        assert snapshot.has_seen(SERVICEACCOUNTS, "b")
        assert not any([snapshot.has_seen(SECRETS, "a"), snapshot.has_seen(NODES), snapshot.has_seen(PODS, "c")])
    with pytest.raises(PlanError, match='may not list pods in namespace "c"'):
        await read(ann, ["a", "c"])
    with pytest.raises(PlanError, match="with -n"):
        await read(cluster.client("nobody", ("system:authenticated",)))


async def test_pods_of_other_namespaces_only_take_up_room(cluster):
    snapshot = await read(cluster.client(), ["a"], wanted=["b"])
    assert names(snapshot.of(PODS), "namespace") == ["a", "b"]
    [other] = snapshot.other_pods
    assert other["spec"]["nodeName"]
    assert other["spec"]["containers"] == [{"name": "web", "image": "web", "resources": {"requests": {"cpu": "1"}}}]


async def test_a_saved_file_has_no_secret_value(cluster, tmp_path):
    client = cluster.client()
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "stringData": {"password": PASSWORD}}
    manifest = orjson.dumps(secret).decode()
    annotations = {"kubectl.kubernetes.io/last-applied-configuration": manifest, "note": f"it is {PASSWORD}"}
    await client.create(SECRETS, {**secret, "metadata": {"name": "db", "annotations": annotations}}, "a")
    release = {
        "info": {"notes": PASSWORD, "description": PASSWORD},
        "config": {"password": PASSWORD},
        "chart": {"values": {"password": PASSWORD}, "files": [{"data": b64(PASSWORD.encode())}]},
        "manifest": f"---\n# {PASSWORD}\n{manifest}\n---\nkind: List\nitems: [{manifest}]\n---\nkind: Service\n",
        "hooks": [{"manifest": manifest}],
    }
    data = {"release": b64(gzip.compress(orjson.dumps(release)))}
    for version, status in enumerate(["superseded", "deployed", "failed", "failed"], 7):
        metadata = {
            "name": f"v{version}",
            "labels": {"owner": "helm", "name": "db", "version": str(version), "status": status},
        }
        await client.create(SECRETS, {"metadata": metadata, "type": RELEASE_TYPE, "stringData": data}, "a")
    await client.create(CONFIGMAPS, {"metadata": metadata, "data": data}, "a")

    save(await read(client, ["a"]), tmp_path / "saved")

    snapshot = load(tmp_path / "saved")
    assert names(snapshot.of(SECRETS)) == ["db", "v10", "v8"]
    encoded = [base64.b64decode(obj["data"]["release"]) for obj in snapshot.of(SECRETS)[1:]]
    encoded.append(snapshot.of(CONFIGMAPS)[-1]["data"]["release"])
    releases = [gzip.decompress(base64.b64decode(text)).decode() for text in encoded]
    assert all("kind: Service" in text and "password: redacted-" in text for text in releases)
    for text in (gzip.decompress((tmp_path / "saved").read_bytes()).decode(), *releases):
        assert PASSWORD not in text
        assert b64(PASSWORD.encode()) not in text


async def test_an_unreachable_cluster():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with pytest.raises(PlanError, match=r'cannot reach the cluster of context "prod": .*127\.0\.0\.1'):
            await read_remote(ClientConfig(f"https://127.0.0.1:{closed.getsockname()[1]}"))


async def test_an_expired_login(cluster):
    config = replace(load_file(cluster.kubeconfig).client_config(), cert_data=None, key_data=None, token="old")
    with pytest.raises(PlanError, match="may have expired: sign in again"):
        await read_remote(config)


async def test_a_dead_aggregated_api_is_one_gap(cluster):
    spec = {"group": "metrics.k8s.io", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1}
    spec |= {"service": {"namespace": "a", "name": "missing"}, "insecureSkipTLSVerify": True}
    await cluster.client().create(APISERVICES, {"metadata": {"name": "v1.metrics.k8s.io"}, "spec": spec})
    await cluster.settle()
    assert (await read(cluster.client())).gaps == [Gap("*.metrics.k8s.io", "", "its API server is unavailable")]


async def test_lists_that_fail(cluster, monkeypatch):
    monkeypatch.setattr(source, "_PAGE_SIZE", 2)
    for text, status, times, gaps in [
        ("pods?limit=2&continue", 410, 1, []),
        ("/pods", 429, 3, []),
        ("/pods", 504, 1, []),
        ("/autoscaling/v2/", 500, 1, []),  # as with a dead conversion webhook, another version is read
        ("/autoscaling/", 500, 2, ["horizontalpodautoscalers.autoscaling"]),
        ("/networking.k8s.io/", 503, 1000, ["*.networking.k8s.io"]),
    ]:
        faulty = Faulty(cluster, text, status, times)
        snapshot = await read(faulty.client)
        assert faulty.times < times
        assert (len(snapshot.of(PODS)), [gap.resource for gap in snapshot.gaps]) == (3, gaps)
    with pytest.raises(PlanError, match=r"cannot read .* it broke"):
        await read(Faulty(cluster, "/deployments", 500).client)
    with pytest.raises(PlanError, match="does not answer in JSON"):
        await read(Faulty(cluster, "/", 200).client)


@pytest.mark.parametrize(("limit", "found"), [("MAX_PODS", "3 pods"), ("MAX_NODES", "2 nodes")])
@pytest.mark.long(but_every=2)
async def test_past_the_limit_nothing_is_listed_but_one_namespace_works(cluster, monkeypatch, limit, found):
    monkeypatch.setattr(source, limit, 1)
    with pytest.raises(PlanError, match=f"{found}, and the limit is 1: .* -n"):
        await read(Faulty(cluster, "limit=500", 500).client)
    snapshot = await read(cluster.client(), ["a"])
    assert len(snapshot.of(PODS)) == 1
    assert (snapshot.other_pods is None) == (limit == "MAX_PODS")
