"""A node agent and a joining machine before an API server that fails for a while."""

from collections import Counter

import pytest

from sextant._cluster.layout import Layout
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery.status import StatusError, failure
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.resources import NODES
from sextant._systems.kubernetes.node.agent import NodeAgent, NodeConfig
from sextant._systems.kubernetes.node.net.network import NodeNetworkConfig
from sextant._tools.testkit.fake_cri import FakeRuntime
from tests.support.apiservers import bare_cluster
from tests.support.joining import JOIN_CONTROLLERS, invite, join


class Failing:
    """An authenticator that fails the first request of each method for each of the ``resources``."""

    def __init__(self, code, *resources):
        self.code, self.resources, self.seen = code, resources, Counter()

    async def authenticate(self, request):
        is_ours = request.headers.get("user-agent").startswith(("kubelet", "sextant-join"))
        for resource in (name for name in self.resources if is_ours and f"/{name}" in request.path):
            self.seen[request.method, resource] += 1
            if self.seen[request.method, resource] == 1:
                raise failure(self.code, "Timeout", "Too large resource version: 9, current: 7")


async def start_agent(cluster, directory):
    runtime, network = FakeRuntime(directory / "cri.sock"), NodeNetworkConfig(is_enabled=False)
    config = NodeConfig("n", directory, cri_socket=runtime.socket, network=network, log_root=directory / "logs")
    agent = NodeAgent(client_for(cluster.api, "system:node:n", ("system:nodes",), user_agent="kubelet"), config)
    async with running({"runtime": runtime, "node": agent}):
        return await cluster.client().get(NODES, "n")


async def test_an_agent_registers_in_spite_of_transient_errors(tmp_path):
    async with bare_cluster() as cluster:
        cluster.api.server.chain.authenticators.insert(0, failing := Failing(504, "nodes"))
        node = await start_agent(cluster, tmp_path)
    assert {condition["type"]: condition["status"] for condition in node["status"]["conditions"]}["Ready"] == "True"
    assert {method for method, _ in failing.seen} == {"POST", "GET", "PATCH"}


async def test_an_agent_that_is_refused_says_so_at_once(tmp_path):
    async with bare_cluster() as cluster:
        cluster.api.server.chain.authenticators.insert(0, Failing(403, "nodes"))
        with pytest.raises(StatusError):
            await start_agent(cluster, tmp_path)


async def test_a_join_outlasts_transient_errors(tmp_path):
    async with bare_cluster(JOIN_CONTROLLERS, listen=True) as cluster:
        await invite(cluster)
        failing = Failing(504, "configmaps", "certificatesigningrequests", "nodes")
        cluster.api.server.chain.authenticators.insert(0, failing)
        settings = await join(cluster, Layout(tmp_path).create())
    assert settings.pod_cidr == "10.89.0.0/24"
    assert len(failing.seen) == 5


async def test_a_join_with_a_wrong_token_is_not_repeated(tmp_path, caplog):
    async with bare_cluster(JOIN_CONTROLLERS, listen=True) as cluster:
        await invite(cluster)
        with pytest.raises(StatusError, match="Unauthorized"):
            await join(cluster, Layout(tmp_path).create(), token="aaaaaa.aaaaaaaaaaaaaaaa")
    assert "tried again" not in caplog.text
