"""Who reaches the bridge address, in a real kernel: on hosts with CNI plug-ins, and with overlapping networks."""

import errno
import json
import socket
import subprocess
from ipaddress import IPv4Network
from pathlib import Path
from unittest.mock import Mock

import pytest

from sextant._cluster.ports import start_ports
from sextant._shared.foundation.linux.netns import open_socket
from sextant._systems.kubernetes.node.net import policyrules
from sextant._systems.kubernetes.node.net.boundary import boundary_chains
from sextant._systems.kubernetes.node.net.network import NodeNetwork, NodeNetworkConfig
from sextant._systems.kubernetes.node.net.ownership import Ownership, ReservedPort
from sextant._systems.kubernetes.node.net.portguard import PortGuard
from sextant._systems.kubernetes.node.net.routes import parse_routes
from sextant._systems.kubernetes.node.net.tunnel import LINK
from sextant._systems.kubernetes.node.services.model import Endpoint, ServicePort
from sextant._systems.kubernetes.node.services.nftables_proxier import Table, table_of, transaction
from tests.support.clusters import network_namespace, why_no_node

pytestmark = [pytest.mark.slow, pytest.mark.root, pytest.mark.skipif(bool(why_no_node()), reason=why_no_node())]

GATEWAY, RANGES = "172.20.0.1", [IPv4Network("172.20.0.0/16"), IPv4Network("172.21.0.0/16")]


def run(prefix, script, stdin=""):
    return subprocess.run(
        [*prefix, "sh", "-ec", script], input=stdin, capture_output=True, text=True, check=True
    ).stdout


def cable(node, other, link, network):
    far = other[1].removeprefix("--net=")
    run(node, f"ip link add {link} up type veth peer eth0 netns {far}; ip addr add {network}.1/24 dev {link}")
    run(other, f"ip addr add {network}.2/24 dev eth0; ip link set eth0 up; ip route add default via {network}.1")


def socket_in(prefix):
    return open_socket(Path(prefix[1].removeprefix("--net=")), socket.AF_INET, socket.SOCK_STREAM)


def reaches(prefix, address, port=9):
    """Whether the node's kernel answers, with a refusal."""
    with socket_in(prefix) as sock:
        sock.settimeout(0.3)
        return sock.connect_ex((address, port)) == errno.ECONNREFUSED


def routes(node):
    return parse_routes(json.loads(run(node, "ip -json -4 route show table all")))


def apply(node, peers=()):
    chains = boundary_chains("pods0", GATEWAY, RANGES, peers, routes(node))
    run(node, "nft -f -", transaction(None, Table(chains)))


def test_a_lan_within_the_service_range_keeps_the_host_and_a_node_gets_the_bridge():
    with network_namespace() as node, network_namespace() as lan:
        run(node, f"ip link add pods0 up type bridge; ip addr add {GATEWAY}/16 dev pods0")
        cable(node, lan, "lan", "172.21.5")
        apply(node)
        assert reaches(lan, "172.21.5.1")
        assert not reaches(lan, GATEWAY)
        apply(node, [IPv4Network("172.21.5.2")])
        assert reaches(lan, GATEWAY)


@pytest.mark.parametrize("default", ["via 192.0.2.2", "nexthop dev spare nexthop via 192.0.2.2"])
def test_pods_of_cni_plugins_reach_the_bridge_address_and_the_uplink_does_not(default):
    with network_namespace() as node, network_namespace() as lan, network_namespace() as pod:
        run(node, f"ip link add pods0 up type bridge; ip addr add {GATEWAY} dev pods0")
        cable(node, lan, "lan", "192.0.2")
        cable(node, pod, "cni0", "198.51.100")
        run(node, f"ip link add spare up type bridge; ip route add default {default}")
        apply(node)
        assert reaches(pod, GATEWAY)
        assert not reaches(lan, GATEWAY)


def test_a_node_is_no_way_to_another_nodes_pods_or_to_further_cluster_ips():
    with network_namespace() as node, network_namespace() as lan, network_namespace() as other_node:
        run(node, f"ip link add pods0 up type bridge; ip addr add {GATEWAY}/16 dev pods0")
        cable(node, lan, "lan", "192.0.2")
        cable(node, other_node, LINK, "172.22.0")
        run(node, "echo 1 > /proc/sys/net/ipv4/ip_forward; ip route add default via 172.22.0.2")
        run(other_node, "ip addr add 198.18.0.9 dev eth0")
        targets = ("172.22.0.2", "198.18.0.9")
        assert [reaches(lan, address) for address in targets] == [True, True]
        guard = PortGuard(Mock(), "n", (), *map(str, RANGES))
        guard.ownership = Ownership(networks={RANGES[0]: "pods", IPv4Network("172.22.0.0/24"): "pods"})
        chains = guard.boundary("pods0", GATEWAY, routes(node), [{"spec": {"clusterIP": "198.18.0.9"}}])
        run(node, "nft -f -", transaction(None, Table(chains)))
        assert [reaches(lan, address) for address in targets] == [False, False]
        assert [reaches(node, address) for address in targets] == [True, True]
        assert reaches(other_node, GATEWAY)


def service_port(namespace, number, target=0):
    """Return a port that is published at 192.0.2.1, with a node port, and with an endpoint if it has a target."""
    endpoints = (Endpoint(GATEWAY, target, "n"),) if target else ()
    vips = ("192.0.2.1",)
    return ServicePort(
        namespace, f"s{number}", "", vips, "TCP", number, endpoints, 30000 + number, load_balancer_vips=vips
    )


def test_a_service_leads_to_a_pod_in_the_hosts_network_and_to_nothing_else_on_the_bridge():
    with network_namespace() as node, network_namespace() as lan:
        run(node, f"ip link add pods0 up type bridge; ip addr add {GATEWAY}/16 dev pods0")
        cable(node, lan, "lan", "192.0.2")
        guard = PortGuard(Mock(), "n", [ReservedPort(4317, "the collector's")], *map(str, RANGES))
        pod = {"metadata": {"namespace": "edge"}, "spec": {"hostNetwork": True}}
        config = NodeNetworkConfig(bridge="pods0", gateway=GATEWAY)
        network = NodeNetwork(config, Mock(lister=Mock(list=list)), Mock(), "n", port_guard=guard, pods=lambda: [pod])
        network._host_routes = routes(node)
        ports = [service_port("edge", 80, 9), service_port("edge", 81, 4317), service_port("tenant", 82, 9)]
        table = table_of(ports, service_cidr=str(RANGES[1]), node_name="n")
        table.chains.update(network._boundary(ports))
        run(node, "nft -f -", transaction(None, table))
        assert [port for port in (80, 81, 82, 30080, 30082) if reaches(lan, "192.0.2.1", port)] == [80, 30080]
        assert not reaches(lan, GATEWAY)


@pytest.mark.parametrize("port", [2000, 32000])
def test_a_local_program_does_not_get_the_clients_of_a_service_without_endpoints(port):
    with network_namespace() as node, network_namespace() as lan, socket_in(node) as listener:
        cable(node, lan, "lan", "192.0.2")
        listener.bind(("192.0.2.1", port))
        listener.listen()
        run(node, "nft -f -", transaction(None, table_of([service_port("shop", 2000)], service_cidr=str(RANGES[1]))))
        assert reaches(lan, "192.0.2.1", port)


def of_namespace(name):
    return [{"namespaceSelector": {"matchLabels": {"name": name}}}]


MODEL_SERVER = {"podSelector": {"matchLabels": {"k8s-app": "inference"}}}


@pytest.mark.parametrize(
    ("namespace", "spec", "is_allowed"),
    [
        ("shop", {"policyTypes": ["Ingress"]}, True),
        ("shop", {"policyTypes": ["Egress"]}, False),
        ("shop", {"egress": [{"ports": [{"port": 8008}, {"port": 8033}]}]}, True),
        ("kube-system", {**MODEL_SERVER, "ingress": [{"from": of_namespace("shop")}]}, True),
        ("kube-system", {**MODEL_SERVER, "ingress": [{"from": of_namespace("blog")}]}, False),
    ],
)
def test_network_policies_apply_to_the_model_server(namespace, spec, is_allowed):
    with network_namespace() as node, network_namespace() as pod:
        cable(node, pod, "pods0", "172.20.0")
        caller = policyrules.PolicyPod(IPv4Network("172.20.0.2"), "shop", "n", {}, {})
        cluster = policyrules.Cluster([caller], {"shop": {"name": "shop"}})
        policy = {"metadata": {"namespace": namespace}, "spec": spec}
        run(node, "nft -f -", policyrules.ruleset([policy], cluster, "n", "pods0", GATEWAY))
        assert {reaches(pod, GATEWAY, port) for port in start_ports("inference")} == {is_allowed}
        assert reaches(pod, GATEWAY, 53)
        assert reaches(node, GATEWAY, 8008)
        run(node, "nft -f -", policyrules.ruleset([policy], cluster, "n", "pods0"))
        assert reaches(pod, GATEWAY, 8008), "without a model server, it is a port like any other"


KUBE_DNS = {"namespaceSelector": {}, "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}}


@pytest.mark.parametrize(
    ("namespace", "spec", "is_allowed"),
    [
        ("shop", {"policyTypes": ["Egress"]}, False),
        ("shop", {"egress": [{"to": [{"podSelector": {}}]}]}, False),
        ("shop", {"egress": [{"to": [KUBE_DNS], "ports": [{"port": 53, "protocol": "UDP"}]}]}, False),
        ("shop", {"egress": [{"to": [KUBE_DNS], "ports": [{"port": "dns-tcp"}]}]}, True),
        ("shop", {"egress": [{"to": [KUBE_DNS]}]}, True),
        ("shop", {"egress": [{"ports": [{"port": 53}]}]}, True),
        ("kube-system", {"policyTypes": ["Ingress"]}, True),
    ],
)
def test_egress_rules_apply_to_lookups_over_tcp(namespace, spec, is_allowed):
    with network_namespace() as node, network_namespace() as pod:
        cable(node, pod, "pods0", "172.20.0")
        caller = policyrules.PolicyPod(IPv4Network("172.20.0.2"), "shop", "n", {}, {})
        cluster = policyrules.Cluster([caller], {"shop": {}, "kube-system": {}})
        policy = {"metadata": {"namespace": namespace}, "spec": spec}
        run(node, "nft -f -", policyrules.ruleset([policy], cluster, "n", "pods0", GATEWAY, dns=GATEWAY))
        assert reaches(pod, GATEWAY, 53) == is_allowed
        assert not reaches(pod, GATEWAY, 8008), "no rule allows the model server, which has the same address"
