"""Addresses in objects: what is one, and which may have traffic sent to them."""

import pytest

from sextant._shared.kube.kinds import strategies
from sextant._shared.kube.kinds.kinds import catalog
from sextant._shared.kube.kinds.strategies.checks import is_ip

LOOPBACK = "may not be in the loopback range (127.0.0.0/8, ::1/128)"
LINK_LOCAL = "may not be in the link-local range (169.254.0.0/16, fe80::/10)"
SPECIAL = [
    ("127.0.0.1", LOOPBACK),
    ("127.8.8.8", LOOPBACK),
    ("169.254.169.254", LINK_LOCAL),
    ("0.0.0.0", "may not be unspecified (0.0.0.0)"),
    ("224.0.0.5", "may not be in the link-local multicast range (224.0.0.0/24, ff02::/16)"),
]


def problems(group: str, version: str, plural: str, obj: dict) -> list[str]:
    strategy = strategies.for_resource(catalog().by_gvr(group, version, plural))
    return [str(error) for error in strategy.validate({"metadata": {"name": "x", "namespace": "default"}, **obj})]


def endpoint_slice(kind: str, address: str) -> list[str]:
    obj = {"addressType": kind, "endpoints": [{"addresses": [address]}], "ports": []}
    return problems("discovery.k8s.io", "v1", "endpointslices", obj)


@pytest.mark.parametrize(("address", "text"), SPECIAL)
def test_no_traffic_is_sent_to_what_means_another_thing_on_each_machine(address: str, text: str):
    """Through a service one reached what listens on the node's loopback only."""
    assert any(text in found for found in endpoint_slice("IPv4", address))
    subsets = {"subsets": [{"addresses": [{"ip": address}], "ports": [{"port": 80}]}]}
    assert any(text in found for found in problems("", "v1", "endpoints", subsets))
    spec = {"spec": {"ports": [{"port": 80}], "externalIPs": [address]}}
    assert any(text in found for found in problems("", "v1", "services", spec))


def test_other_addresses_are_fine():
    assert endpoint_slice("IPv4", "10.88.0.4") == []
    assert endpoint_slice("IPv6", "fd00::4") == []
    assert any("IPv4-mapped" in found for found in endpoint_slice("IPv6", "::ffff:127.0.0.1"))


def test_a_zone_is_no_part_of_an_address():
    assert is_ip("fe80::1")
    assert not is_ip("fe80::1%eth0")
    assert not is_ip("fe80::1%\n}\ntable ip owned {")


@pytest.mark.parametrize("host", ["x", "10.0.0.1 accept", "10.0.0.0/8", "fe80::1%x"])
def test_the_host_address_of_a_port_is_one(host: str):
    port = {"containerPort": 80, "hostPort": 80, "protocol": "TCP", "hostIP": host}
    container = {
        "name": "c",
        "image": "i",
        "terminationMessagePolicy": "File",
        "imagePullPolicy": "Always",
        "ports": [port],
    }
    pod = {"spec": {"containers": [container], "restartPolicy": "Always", "dnsPolicy": "Default"}}
    found = problems("", "v1", "pods", pod)
    assert any(text.startswith("spec.containers[0].ports[0].hostIP: Invalid value") for text in found)
    port["hostIP"] = "192.0.2.1"
    assert not any("hostIP" in text for text in problems("", "v1", "pods", pod))
