"""Clusters from blueprints: an API server alone with its features and its dialer, and envtest's."""

import asyncio
import socket
from contextlib import AsyncExitStack

import pytest

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.wire.http.server import TCPListener
from sextant._systems.kubernetes.apiserver.assembly import FeaturesConfig
from sextant._systems.kubernetes.apiserver.dialer import Dialer
from sextant._systems.kubernetes.apiserver.factory import ServerConfig
from sextant._systems.kubernetes.apiserver.server import ApiServerConfig
from sextant._tools.simulation.builder import Blueprint, build_cluster
from sextant._tools.simulation.clock import SimulationClock
from sextant._tools.testkit.envtest import control_plane
from sextant._tools.testkit.envtest.interference import Interference
from sextant._tools.testkit.options import SessionOptions

WEBHOOKS = resources.ResourceType(
    "admissionregistration.k8s.io",
    "v1",
    "validatingwebhookconfigurations",
    "ValidatingWebhookConfiguration",
    namespaced=False,
)


async def start(stack, directory, **settings):
    blueprint = Blueprint(directory, ServerConfig(edges=FeaturesConfig(**settings)))
    api, workers = await build_cluster(stack, blueprint, SimulationClock())
    assert workers is None
    return client_for(api, "admin", ("system:masters",))


@pytest.mark.parametrize("settings", [{"features": ()}, {"is_copy": True}])
async def test_a_server_without_features_adds_no_objects(tmp_path, settings):
    async with AsyncExitStack() as stack:
        client = await start(stack, tmp_path, authorization=False, seats=0, **settings)
        for resource in (resources.NAMESPACES, resources.CLUSTERROLES, resources.CONFIGMAPS):
            assert not (await client.list(resource))["items"]


async def test_a_dialer_that_refuses_holds_back_a_feature_that_is_on(tmp_path):
    async with AsyncExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        listener.settimeout(0)
        client = await start(stack, tmp_path, dialer=Dialer(refuses_all=True))
        webhook = {
            "name": "check.a.example",
            "clientConfig": {"url": f"https://127.0.0.1:{listener.getsockname()[1]}"},
            "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"]}],
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
        }
        await client.create(WEBHOOKS, {"metadata": {"name": "a"}, "webhooks": [webhook]})
        with pytest.raises(StatusError, match="this API server makes no connections"):
            await client.create(resources.SECRETS, {"metadata": {"name": "a"}}, "default")
        with pytest.raises(BlockingIOError):
            listener.accept()


async def test_the_cluster_of_an_envtest_suite_starts_again_on_its_store(tmp_path):
    config = ServerConfig(ApiServerConfig([TCPListener("127.0.0.1", 0)]))
    (tmp_path / "control").mkdir(mode=0o700)
    uids = set()
    for _ in range(2):
        stop = asyncio.Event()
        cluster = control_plane._cluster(tmp_path, config, "http://127.0.0.1:1", SessionOptions(), Interference(), stop)
        async with cluster as client:
            assert b"simulation ok" in (await client.request("GET", "/healthz", [("verbose", "1")])).body
            uids.add((await client.get(resources.NAMESPACES, "default"))["metadata"]["uid"])
            stop.set()
            with pytest.raises(StatusError, match="simulation failed"):
                await client.request("GET", "/healthz")
    assert len(uids) == 1
