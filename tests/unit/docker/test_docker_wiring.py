"""Which node serves the Engine API, and to which cluster its engine connects."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._cluster import node_process
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._shared.kube.client.kubeconfig import single_user, write
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.link import starting

SHARED = {"store": "etcd://127.0.0.1:2379", "advertise_address": "192.0.2.1", "cluster_cidr": "10.8.0.0/16"}


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, True),
        (SHARED | {"pod_cidr": "10.8.0.0/17"}, True),
        (SHARED | {"pod_cidr": "10.8.128.0/24"}, False),
        ({"joined": "https://192.0.2.1:6443"}, False),
    ],
)
def test_only_one_machine_of_a_cluster_has_the_engine(settings, expected):
    assert ClusterSettings(**settings).has_docker_engine is expected


@pytest.mark.parametrize("current", ["production", "deleted"])
def test_the_engine_ignores_the_current_context(tmp_path, monkeypatch, current):
    layout = Layout(tmp_path)
    kubeconfig = single_user("https://own.invalid", "admin", b"ca", b"own", b"key")
    kubeconfig.merge(single_user("https://other.invalid", "me", b"ca", b"other", b"key", "production"))
    kubeconfig.current_context = current
    write(layout.kubeconfig, kubeconfig)
    server = Mock(return_value=AsyncMock())
    monkeypatch.setattr("sextant._systems.containers.docker.server.EngineServer", server)
    monkeypatch.setattr("sextant._shared.kube.client.endpoint.connect", lambda config, **_: config)
    runtime = SimpleNamespace(context=Mock(findings=SimpleNamespace(problem="")))
    node = SimpleNamespace(kubelet_sections={})
    asyncio.run(node_process._serve_docker_api(layout, None, {"runtime": runtime, "node": node}))
    config = server.call_args.args[0]()
    assert (config.server, config.cert_data) == ("https://own.invalid", b"own")


def test_a_further_control_plane_says_where_the_engine_is(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # for a short path
    monkeypatch.setattr(starting, "load_settings", lambda _: ClusterSettings(**SHARED, pod_cidr="10.8.128.0/24"))
    monkeypatch.setattr(starting, "call_engine", AsyncMock(side_effect=starting.NoEngineError("none")))
    monkeypatch.delattr("sextant._tools.project.deploying.target.start_cluster")
    with pytest.raises(RefusalError, match="first machine"):
        starting.start_engine(Layout(Path("data")), may_install=False)
