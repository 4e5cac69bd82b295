"""Only addresses get into packet rules."""

from sextant._systems.kubernetes.node.services.model import addresses_of, endpoints_of

HOSTILE = ["example.com", "10.0.0.1; drop", "10.0.0.0/8", "fe80::1%x", "None", "", "10.0.0.1\n"]


def test_what_is_no_address_is_left_out():
    """A name there was resolved by nft, and one text it could not read kept all services from being updated."""
    ingress = [{"ip": text} for text in HOSTILE]
    service = {
        "spec": {"clusterIP": "10.96.0.9", "externalIPs": [*HOSTILE, "192.0.2.1"]},
        "status": {"loadBalancer": {"ingress": ingress}},
    }
    assert addresses_of(service) == ("10.96.0.9", "192.0.2.1")
    one = {"ports": [{"name": "p", "port": 80}], "endpoints": [{"addresses": [*HOSTILE, "10.88.0.7"]}]}
    assert [endpoint.address for endpoint in endpoints_of([one], "p", "TCP")] == ["10.88.0.7"]
