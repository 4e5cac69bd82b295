"""A host with Podman's bridge, a VPN's route, a firewall of its own and an address that has gone."""

import sys

import pytest

from tests.support.clusters import Cluster, needs_node, network_namespace, until

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.timeout(600)]
HOST = """
ip link add podman0 up type bridge; ip address add 10.88.0.1/16 dev podman0
ip route add blackhole 10.96.0.0/12
nft 'table inet office { chain guard { type filter hook forward priority 0; reject; }; }'
"""
CAUSE = "the firewall refuses the packets in table inet office, chain guard"


def test_nothing_says_ready_until_pods_reach_services(tmp_path):
    with network_namespace() as prefix:
        cluster = Cluster(tmp_path, prefix)
        assert cluster.run(["sh", "-ec", HOST]).code == 0
        routes = cluster.run(["ip", "route"]).out
        try:
            started = cluster.sextant("up --detach --only node --advertise-address 192.0.2.7", timeout=300)
            assert (started.code, CAUSE in started.err) == (1, True), started.err + cluster.logs()
            assert "does not have its advertised address 192.0.2.7" in started.err
            for command, code in (("status", 1), ("doctor", 3)):
                result = cluster.sextant(command, timeout=100)
                assert (result.code, CAUSE in result.out) == (code, True), result
            why = cluster.run([sys.executable, "-m", "sextant", "why", "service/kubernetes"], timeout=100)
            assert CAUSE in " ".join(why.out.split()), why
            assert "is ready" not in (cluster.data_dir / "logs/supervisor.log").read_text()
            assert cluster.run(["nft", "insert rule inet office guard iifname sextant0 accept"]).code == 0
            until(lambda: cluster.sextant("status", timeout=100).code == 0, 100, "the cluster is ready")
            assert "tested from the pod network" in cluster.sextant("doctor", timeout=100).out
        finally:
            cluster.stop()
        assert cluster.run(["ip", "route"]).out == routes
