"""What a gateway demands of its clients: TLS versions, and the redirect to HTTPS."""

import pytest

from sextant._systems.mesh.generate.config_generator import snapshot_for
from sextant._systems.mesh.model.config import walk
from sextant._systems.mesh.model.workloads import GATEWAY_NAME, Workload
from sextant._systems.mesh.xds.documents import document_of
from sextant._systems.mesh.xds.resources import LISTENER, ROUTES
from tests.support.ingresses import certificate, ingress, ingress_class
from tests.support.meshes import obj, settings, world_of


def values(field, type_url, proxy, *documents):
    found = snapshot_for(world_of(*documents), proxy, ())[type_url].resources.values()
    return [value for one in found for _, name, value in walk(document_of(one)) if name == field]


@pytest.mark.parametrize(
    ("options", "suite"), [("", "AES256-SHA"), ("gateway.istio.io/tls-cipher-suites: AES128-SHA", "AES128-SHA")]
)
def test_a_gateway_api_listener_follows_the_tls_defaults(options, suite):
    listener = f"name: a, port: 443, protocol: HTTPS, tls: {{certificateRefs: [{{name: it}}], options: {{{options}}}}}"
    gateway = obj("KubernetesGateway", f"gatewayClassName: istio, listeners: [{{{listener}}}]")
    defaults = settings("tlsDefaults: {minProtocolVersion: TLSV1_3, cipherSuites: [AES256-SHA]}")
    proxy = Workload("router", label_items=frozenset({(GATEWAY_NAME, "it")}))
    (found,) = values("tls_params", LISTENER, proxy, gateway, certificate("it"), defaults)
    assert (found["tls_minimum_protocol_version"], found["cipher_suites"]) == ("TLSv1_3", [suite])


@pytest.mark.parametrize(
    ("entries", "certified", "is_redirected"),
    [
        ([{"hosts": ["shop.a.test"]}], "*.a.test", True),
        ([{"hosts": ["*.a.test"]}], "*.a.test", True),
        ([{}], "*.a.test", True),
        ([{"hosts": ["shop.a.test"]}], "*.b.test", False),
        ([{"hosts": ["other.a.test"]}], "*.a.test", False),
        ([], "*.a.test", False),
    ],
)
def test_a_tls_entry_without_a_secret_redirects_if_a_certificate_is_served(entries, certified, is_redirected):
    shop, holder = ingress("blue/shop", host="shop.a.test", ssl_redirect="true"), ingress("red/holder", host="c.test")
    shop["spec"]["tls"], holder["spec"]["tls"] = entries, [{"hosts": [certified], "secretName": "it"}]
    proxy = Workload("router", namespace="istio-system", label_items=frozenset({("istio", "ingressgateway")}))
    documents = ingress_class(), shop, holder, certificate("red/it", certified)
    assert values("scheme_redirect", ROUTES, proxy, *documents) == ["https"] * is_redirected
