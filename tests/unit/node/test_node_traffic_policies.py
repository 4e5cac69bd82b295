"""Which endpoint a client gets under each traffic policy, on hosts that are network namespaces of the test."""

import select
import socket
from pathlib import Path

import pytest

from sextant._shared.foundation.linux.netns import open_socket
from sextant._systems.kubernetes.node.services.model import service_ports
from sextant._systems.kubernetes.node.services.nftables_proxier import MASQUERADE_MARK, table_of, transaction
from tests.support.hosts import needs_own_host, new_netns, on_own_host, sh, uplink

pytestmark = [pytest.mark.slow, *needs_own_host]
CLUSTER_IP, NODE_PORT, BALANCER = ("10.96.0.5", 53), ("192.0.2.2", 30053), ("192.0.2.9", 53)
LOCAL, REMOTE = "10.89.0.2", "10.89.0.3"
TERMINATING = {"ready": False, "serving": True, "terminating": True}
STILL_MARKED = f"""table ip after {{
 chain postrouting {{
  type filter hook postrouting priority 200
  meta mark & {MASQUERADE_MARK} != 0 drop
 }}
}}"""


def write_rules(local_conditions, **policies):
    """Serve a LoadBalancer with a ready endpoint on another node and, with ``local_conditions``, one on this node."""
    metadata = {"namespace": "d", "name": "dns", "labels": {"kubernetes.io/service-name": "dns"}}
    ports = [{"port": 53, "protocol": "UDP", "nodePort": NODE_PORT[1]}]
    spec = {"type": "LoadBalancer", "clusterIP": CLUSTER_IP[0], "ports": ports, **policies}
    service = {"metadata": metadata, "spec": spec, "status": {"loadBalancer": {"ingress": [{"ip": BALANCER[0]}]}}}
    endpoints = [{"addresses": [REMOTE], "nodeName": "m"}]
    endpoints += [{"addresses": [LOCAL], "nodeName": "n", "conditions": local_conditions}] * bool(local_conditions)
    served = service_ports([service], [{"metadata": metadata, "ports": ports, "endpoints": endpoints}], "n")
    table = table_of(served, service_cidr="10.96.0.0/16", node_name="n", pod_cidr="10.88.0.0/16")
    sh(f"echo '{transaction(None, table)}{STILL_MARKED}' | nft -f -")


@pytest.mark.parametrize(
    ("local_conditions", "internal", "external", "expected"),
    [
        (TERMINATING, "Local", "Cluster", {"cluster IP": LOCAL, "lan": REMOTE, "pod": REMOTE, "node": REMOTE}),
        (TERMINATING, "Cluster", "Local", {"cluster IP": REMOTE, "lan": LOCAL, "pod": REMOTE, "node": REMOTE}),
        (None, "Local", "Local", {"pod": REMOTE, "node": REMOTE}),
    ],
)
@on_own_host
def test_a_local_policy_drains_and_exempts_the_nodes_clients(tmp_path, local_conditions, internal, external, expected):
    lan, pod, backends = uplink(tmp_path), new_netns(tmp_path / "pod"), new_netns(tmp_path / "backends")
    for netns, prefix in ((pod, "10.88.0"), (backends, "10.89.0")):
        sh(f"""ip link add {netns.name} up type veth peer name eth0 netns {netns}
            ip address add {prefix}.1/24 dev {netns.name}; echo 1 > /proc/sys/net/ipv4/ip_forward""")
        sh(f"ip address add {prefix}.2/24 dev eth0; ip link set eth0 up; ip route add default via {prefix}.1", netns)
    sh(f"ip address add {REMOTE}/24 dev eth0", backends)
    sh(f"ip route add {BALANCER[0]} via {NODE_PORT[0]}", lan)
    write_rules(local_conditions, internalTrafficPolicy=internal, externalTrafficPolicy=external)
    clients = {"cluster IP": pod, "lan": lan, "pod": pod, "node": Path("/proc/thread-self/ns/net")}
    with udp_socket(backends) as local, udp_socket(backends) as remote:
        local.bind((LOCAL, 53))
        remote.bind((REMOTE, 53))
        for name, endpoint in expected.items():
            for target in [CLUSTER_IP] if name == "cluster IP" else [NODE_PORT, BALANCER] * 4:
                with udp_socket(clients[name]) as client:
                    client.sendto(b"query", target)
                reached = select.select([local, remote], [], [], 10)[0]
                assert [(one.getsockname()[0], one.recv(9)) for one in reached] == [(endpoint, b"query")], (
                    name,
                    target,
                )


def udp_socket(netns):
    return open_socket(netns, socket.AF_INET, socket.SOCK_DGRAM)
