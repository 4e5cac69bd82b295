"""Packet rules are text that root runs: what a client sends must not become more of them."""

from pathlib import Path

import pytest

from sextant._systems.containers.runtime.errors import InvalidArgumentError
from sextant._systems.containers.runtime.net.bridge import BridgeConfig, BridgeNetwork


@pytest.fixture
def network(tmp_path: Path) -> BridgeNetwork:
    return BridgeNetwork(BridgeConfig(), tmp_path)


def rules_of(network: BridgeNetwork, **port: object) -> list[str]:
    network.restore("p", "10.88.0.9", [{"hostPort": 8080, "containerPort": 80, **port}])
    return [rule.strip() for rules in network._host_ports.values() for rule in rules]


@pytest.mark.parametrize(
    ("port", "rule"),
    [
        ({}, "tcp dport 8080 dnat to 10.88.0.9:80"),
        ({"hostIp": ""}, "tcp dport 8080 dnat to 10.88.0.9:80"),
        ({"hostIp": "0.0.0.0", "protocol": "UDP"}, "udp dport 8080 dnat to 10.88.0.9:80"),
        ({"hostIp": "127.0.0.1"}, "ip daddr 127.0.0.1 tcp dport 8080 dnat to 10.88.0.9:80"),
    ],
)
def test_the_rule_of_a_host_port(network: BridgeNetwork, port: dict[str, object], rule: str):
    assert rules_of(network, **port) == [rule]


@pytest.mark.parametrize(
    "port",
    [
        {"hostIp": "10.9.9.9 accept\n }\n}\ntable ip owned {\n chain x {\n tcp dport 22 drop"},
        {"hostIp": "10.0.0.0/8"},
        {"hostIp": "example.com"},
        {"hostIp": "fe80::1%x"},
        {"protocol": "tcp dport 1 accept; udp"},
    ],
)
def test_more_than_a_rule_is_refused(network: BridgeNetwork, port: dict[str, object]):
    """The text of hostIP went into the rules as it came: a pod could write any rule of the node."""
    with pytest.raises(InvalidArgumentError):
        rules_of(network, **port)
    assert network._host_ports == {}
