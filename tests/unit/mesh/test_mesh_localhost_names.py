"""The names under which the bundled gateway serves each Ingress."""

import re

import pytest

from sextant._systems.mesh.generate.config_generator import snapshot_for
from sextant._systems.mesh.model.ingress import LOCALHOST_NAMES_LABEL
from sextant._systems.mesh.model.workloads import Workload
from sextant._systems.mesh.xds.documents import document_of
from sextant._systems.mesh.xds.resources import ROUTES
from tests.support.meshes import obj, world_of

LABELS = frozenset({("istio", "ingressgateway"), (LOCALHOST_NAMES_LABEL, "true")})
GATEWAY = Workload("router", namespace="istio-system", label_items=LABELS)


def ingress(key, host="", year=2025, prefix="/", annotations=()):
    path = f"{{path: {prefix}, pathType: Prefix, backend: {{service: {{name: web, port: {{number: 80}}}}}}}}"
    annotations = {"kubernetes.io/ingress.class": "istio", **dict(annotations)}
    meta = {"annotations": annotations, "creationTimestamp": f"{year}-01-01T00:00:00Z"}
    return obj("Ingress", f"rules: [{{host: '{host}', http: {{paths: [{path}]}}}}]", key, **meta)


def routes_of(host, *ingresses):
    services = [obj("Service", "ports: [{name: http, port: 80}]", f"{name}/web") for name in ("red", "blue")]
    (table,) = map(document_of, snapshot_for(world_of(*services, *ingresses), GATEWAY, ())[ROUTES].resources.values())
    (routes,) = [one["routes"] for one in table["virtual_hosts"] if host in one["domains"]]
    return routes


def namespaces_behind(host, *ingresses):
    return set(re.findall(r"web\.(\w+)\.svc", str(routes_of(host, *ingresses))))


@pytest.mark.parametrize("older", [ingress("red/shop.blue"), ingress("red/other", "shop.blue.localhost")])
@pytest.mark.parametrize("host", ["", "shop.blue.localhost"])
def test_a_qualified_name_belongs_to_its_namespace(older, host):
    assert namespaces_behind("shop.blue.localhost", older, ingress("blue/shop", host, 2026)) == {"blue"}


def test_a_short_name_goes_to_a_rule_that_names_it_or_to_the_oldest():
    shops = (ingress("red/shop"), ingress("blue/shop", year=2026))
    assert namespaces_behind("shop.localhost", *shops) == {"red"}
    assert namespaces_behind("shop.localhost", *shops, ingress("blue/other", "shop.localhost")) == {"blue"}


@pytest.mark.parametrize(("author", "served"), [("red", {"blue"}), ("blue", {"red", "blue"})])
def test_only_its_own_namespace_adds_to_a_qualified_name_by_a_virtual_service(author, served):
    server = "{port: {number: 80, name: http, protocol: HTTP}, hosts: ['*']}"
    gateway = obj("Gateway", f"selector: {{istio: ingressgateway}}, servers: [{server}]", f"{author}/gate")
    route = "{match: [{uri: {prefix: /pay}}], route: [{destination: {host: web.red.svc.cluster.local}}]}"
    rules = obj("VirtualService", f"hosts: [shop.blue.localhost], gateways: [gate], http: [{route}]", f"{author}/pay")
    assert namespaces_behind("shop.blue.localhost", gateway, rules, ingress("blue/shop")) == served


@pytest.mark.parametrize("name", ["shop.localhost", "shop.blue.localhost"])
def test_a_name_keeps_the_paths_that_its_namespace_protects_on_the_host(name):
    ranges = {"nginx.ingress.kubernetes.io/allowlist-source-range": "192.0.2.0/24"}
    guards = [ingress(f"{namespace}/admin", "shop.test", 2026, "/admin", ranges) for namespace in ("blue", "red")]
    ingresses = (ingress("blue/shop", "shop.test"), *guards)
    forwarding = [route for route in routes_of(name, *ingresses) if "route" in route]
    assert ["192.0.2.0" in str(route) for route in forwarding] == [True, False]
    assert namespaces_behind(name, *ingresses) == {"blue"}


def test_a_name_keeps_the_default_backend_that_its_namespace_protects():
    ranges = {
        "kubernetes.io/ingress.class": "istio",
        "nginx.ingress.kubernetes.io/allowlist-source-range": "192.0.2.0/24",
    }
    rest = obj("Ingress", "defaultBackend: {service: {name: web, port: {number: 80}}}", "blue/rest", annotations=ranges)
    refusal, _open, default = routes_of("shop.localhost", ingress("blue/shop", "shop.test", prefix="/public"), rest)
    assert refusal["direct_response"]["status"] == 400
    assert "192.0.2.0" in str(default)


@pytest.mark.parametrize("name", ["adm.localhost", "adm.blue.localhost"])
@pytest.mark.parametrize(
    ("key", "rule", "served"),
    [
        ("istio-system/deny", "{to: [{operation: {hosts: [Admin.example, 'admin.example:*']}}]}", set()),
        ("blue/deny", "{when: [{key: 'request.headers[host]', values: ['*.example']}]}", set()),
        ("istio-system/deny", "{to: [{operation: {hosts: [other.example], paths: [/a]}}]}", {"blue"}),
    ],
)
def test_a_name_does_not_lead_around_a_policy_on_the_host(name, key, rule, served):
    policy = obj("AuthorizationPolicy", f"action: DENY, rules: [{rule}]", key)
    assert namespaces_behind(name, policy, ingress("blue/adm", "admin.example")) == served
