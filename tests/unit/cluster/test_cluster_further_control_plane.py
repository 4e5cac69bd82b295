"""The address ranges of a control plane that shares an etcd, and has no saved settings."""

from ipaddress import IPv4Network

import pytest

from sextant._systems.kubernetes.apiserver.bootstrap import Bootstrap, BootstrapConfig
from sextant._tools.cli.commands.run import run
from sextant._tools.cli.commands.store import store
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.cli_runner import CliRunner
from tests.support.etcd_servers import etcd_server, needs_etcd

pytestmark = pytest.mark.slow

RANGES = ["--cluster-cidr", "10.42.0.0/16", "--service-cidr", "10.43.0.0/20"]


@pytest.fixture
def configs(monkeypatch):
    """The configurations of the components, which are not started."""
    found = {}

    def serve(stages, **_):
        for stage in stages:
            found.update(stage())
        return 0

    monkeypatch.setattr("sextant._cluster.serve.serve", serve)
    return found


@pytest.fixture
def etcd(tmp_path):
    with etcd_server(tmp_path) as server:
        yield server.address


@needs_etcd
def test_it_takes_the_ranges_of_the_cluster_in_the_store(tmp_path, configs, etcd):
    for key, value in {
        "servicecidrs/kubernetes": '{"spec": {"cidrs": ["10.43.0.0/20"]}}',
        "configmaps/kube-public/cluster-info": '{"data": {"cluster-cidr": "10.42.0.0/16"}}',
    }.items():
        assert CliRunner().invoke(store, ["--endpoints", etcd, "put", f"/registry/{key}", value]).exit_code == 0
    words = ["control-plane", "--data-dir", str(tmp_path / "data"), "--store", f"etcd://{etcd}"]
    refused = CliRunner().invoke(run, [*words, "--service-cidr", "10.44.0.0/20"])
    assert "the cluster in this store has 10.43.0.0/20" in refused.output
    assert CliRunner().invoke(run, words).exit_code == 0
    assert configs["apiserver"].core.service_ranges.cluster_ips == IPv4Network("10.43.0.0/20")
    assert configs["controllers"].cluster_cidr == "10.42.0.0/16"


@needs_etcd
@pytest.mark.parametrize("command", ["control-plane", "apiserver"])
def test_it_takes_the_ranges_of_its_flags(tmp_path, configs, command, etcd):
    words = [command, "--data-dir", str(tmp_path), *RANGES]
    assert "need --store" in CliRunner().invoke(run, words).output
    for _ in range(2):
        assert CliRunner().invoke(run, [*words, "--store", f"etcd://{etcd}"]).exit_code == 0
    assert configs["apiserver"].core.service_ranges.cluster_ips == IPv4Network("10.43.0.0/20")
    assert command == "apiserver" or configs["controllers"].cluster_cidr == "10.42.0.0/16"


async def test_it_warns_if_the_cluster_has_another_service_range(caplog):
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        assert "the cluster's Service range" not in caplog.text
        await Bootstrap(cluster.api.server.registry, BootstrapConfig(service_network="10.43.0.0/20")).run()
    assert (
        "the cluster's Service range is 10.96.0.0/16, but this server grants cluster IPs of 10.43.0.0/20" in caplog.text
    )
