"""Which routes a Gateway's listeners accept."""

import pytest

from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.plan.consequences.listeners import detached_routes
from tests.support.plans import manifest


def selecting(team):
    return {"allowedRoutes": {"namespaces": {"from": "Selector", "selector": {"matchLabels": {"team": team}}}}}


@pytest.mark.parametrize(
    ("home", "listener", "hosts", "cause"),
    [
        ("shop", {"hostname": "a.example"}, [], ""),
        ("shop", {"hostname": "*.example"}, ["other", "a.b.example"], ""),
        ("shop", {"hostname": "a.example"}, ["*.example"], ""),
        ("shop", {"hostname": "*.example"}, ["example"], "host name example, only for *.example"),
        ("shop", {"allowedRoutes": {"kinds": [{"kind": "GRPCRoute"}]}}, [], "admit HTTPRoutes"),
        ("edge", {}, [], "of namespace shop"),
        ("edge", {"allowedRoutes": {"namespaces": {"from": "All"}}}, [], ""),
        ("edge", selecting("a"), [], ""),
        ("edge", selecting("b"), [], "of namespace shop"),
    ],
)
def test_a_route_needs_a_listener_that_admits_it_and_has_its_host_name(home, listener, hosts, cause):
    version = "gateway.networking.k8s.io/v1"
    gateway = manifest(version, "Gateway", "main", spec={"listeners": [{"name": "http", "port": 80, **listener}]})
    gateway["metadata"]["namespace"] = home
    parents = [{"name": "main", "namespace": home}]
    route = manifest(version, "HTTPRoute", "web", spec={"parentRefs": parents, "hostnames": hosts})
    route["metadata"]["namespace"] = "shop"
    namespace = manifest("v1", "Namespace", "shop")
    namespace["metadata"]["labels"] = {"team": "a"}
    found = detached_routes(Snapshot(0, {obj["kind"]: [obj] for obj in (gateway, route, namespace)}))
    assert [cause in finding.cause for finding in found] == [True] * bool(cause)
