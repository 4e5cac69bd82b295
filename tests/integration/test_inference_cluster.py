"""The inference server in a cluster: private registries, pinned digests, and the way in for pods."""

import asyncio
import json
from contextlib import AsyncExitStack

import bcrypt
import pytest

from sextant._cluster.addons.inference.kserve.kind import InferenceService
from sextant._cluster.bundled.component import BundledConfig, BundledObjects
from sextant._shared.foundation.lifecycle import running
from sextant._shared.images.artifacts import push_artifact
from sextant._shared.images.oci.documents import to_base64
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.images.remote.access import Access, parse_docker_config
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.controller.custom import definition_of
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support import registries
from tests.support.egress import allow
from tests.support.onnxmodels import factor_of, put, question, serving, times
from tests.support.waits import becomes

SERVICES = definition_of(InferenceService).resource


async def create(client, name, uri, **predictor):
    spec = {"predictor": {"model": {"storageUri": uri}, **predictor}}
    await client.create(SERVICES, {"metadata": {"name": name}, "spec": spec}, "default")


async def status(client, name):
    return (await client.get(SERVICES, name, "default")).get("status", {})


async def test_a_private_model_is_pulled_with_pull_secrets_and_stays_pinned(tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    users = put(tmp_path / "users", b"ci:" + bcrypt.hashpw(b"secret", bcrypt.gensalt(4)))
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(Cluster(ClusterOptions(controllers=(), scheduler=False, listen=True)))
        registry = await stack.enter_async_context(registries.serving(tmp_path, htpasswd=str(users)))
        login = json.dumps({"auths": {registry.address: {"auth": to_base64(b"ci:secret")}}}).encode()
        client, name = cluster.client(), f"{registry.address}/m:latest"

        async def push(factor):
            async with Access(parse_docker_config(login, "login")).open(parse_reference(name)) as repository:
                return (await push_artifact(repository, times(factor), "application/octet-stream")).digest

        digest = await push(2)
        await allow(client, tmp_path, registry.address)
        secret = {"type": "kubernetes.io/dockerconfigjson", "data": {".dockerconfigjson": to_base64(login)}}
        await client.create(r.SECRETS, {"metadata": {"name": "login"}, **secret}, "default")
        await client.create(r.SECRETS, {"metadata": {"name": "other"}}, "default")
        account = {"metadata": {"name": "default"}, "imagePullSecrets": [{"name": "login"}]}
        await client.create(r.SERVICEACCOUNTS, account, "default")
        async with serving(kubeconfig=str(cluster.kubeconfig), pod_address="127.0.1.1/24") as server:
            await create(client, "a", f"oci://{name}", timeout=30, nodeSelector={"edge": "true"})
            await create(client, "b", f"oci://{name}", imagePullSecrets=[{"name": "other"}, {"name": "login"}])
            await create(client, "c", f"oci://{name}", serviceAccountName="none", imagePullSecrets=[{"name": "gone"}])
            for served in "ab":
                await becomes(lambda served=served: field(client, served, "latestReady", "digest"), digest)
            await becomes(lambda: field(client, "c", "conditions", 0, "status"), "False")
            assert "the pull secret gone cannot be read" in await field(client, "c", "conditions", 0, "message")
            assert (await field(client, "a", "address", "url")).startswith("http://inference.kube-system.svc:")
            assert server.catalogue.rollouts["a"].timeout_seconds == 30
            await becomes(lambda: reasons(client, "FieldIgnored"), ["a"])
        await push(3)
        async with serving(kubeconfig=str(cluster.kubeconfig)) as server:
            await becomes(lambda: factor_of(server, "a"), 2)
            await create(client, "d", f"oci://{name}")
            await becomes(lambda: factor_of(server, "d"), 3)
        await check_grants(cluster)


async def field(client, name, *path):
    value = await status(client, name)
    for key in path:
        value = value and (value[key] if key == 0 else value.get(key))
    return value


async def reasons(client, reason):
    events = (await client.list(r.EVENTS, "default"))["items"]
    return sorted({event["regarding"]["name"] for event in events if event["reason"] == reason})


async def check_grants(cluster):
    """The server's own user may read the logins that services name, and no other Secret that they name."""
    own, admin = cluster.client("system:sextant:inference", ()), cluster.client()

    async def may_read(name):
        try:
            return bool(await own.get(r.SECRETS, name, "default"))
        except StatusError:
            return False

    async def roles():
        return len((await admin.list(r.ROLEBINDINGS, "default"))["items"])

    assert not await may_read("login")
    async with running({"bundled": BundledObjects(cluster.client(), BundledConfig(inference_address="10.88.0.1"))}):
        await becomes(roles, 3)
        await becomes(lambda: may_read("login"))
        assert not await may_read("other")


@pytest.mark.parametrize(
    ("peer", "path", "answer"),
    [
        ("127.0.1.9", "/v2/models/m/infer", b"HTTP/1.1 200"),
        ("127.0.1.9", "/v2/repository/models/m/unload", b"HTTP/1.1 400"),
        ("127.0.1.9", "/figures", b"HTTP/1.1 404"),
        ("127.0.2.9", "/v2/models/m/infer", b""),  # another machine
        ("127.0.1.1", "/v2/models/m/infer", b""),  # a browser on the node
    ],
)
async def test_the_pods_address_serves_only_inference_and_only_to_pods(tmp_path, peer, path, answer):
    put(tmp_path / "m.onnx", times(2))
    settings = {"model_control_mode": "explicit", "load_model": ("m",), "pod_address": "127.0.1.1/24"}
    async with serving(model_repository=str(tmp_path), **settings) as server:
        port, body = int(server.url.rpartition(":")[2]), question()
        reader, writer = await asyncio.open_connection("127.0.1.1", port, local_addr=(peer, 0))
        writer.write(f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        try:
            assert await reader.read(12) == answer
        except ConnectionResetError:
            assert answer == b""
        writer.close()
