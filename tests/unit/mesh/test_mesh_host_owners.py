"""Who gets a TLS host that both an Ingress and an Istio Gateway name."""

import pytest

from sextant._systems.mesh.generate.config_generator import snapshot_for
from sextant._systems.mesh.model.config import TLS_HOSTS_KEY
from sextant._systems.mesh.model.ingress_access import closures
from sextant._systems.mesh.model.ingress_tls import OWNERS_NAME, owners_record
from sextant._systems.mesh.model.workloads import Workload
from sextant._systems.mesh.xds.documents import document_of
from sextant._systems.mesh.xds.resources import LISTENER
from tests.support.ingresses import certificate, ingress, ingress_class
from tests.support.meshes import obj, world_of

GATEWAY = Workload("router", namespace="istio-system", label_items=frozenset({("istio", "ingressgateway")}))


def site(host="a.test"):
    return ingress_class(), ingress("blue/site", host=host, tls="cert"), certificate("blue/cert")


def gate(namespace="red", hosts="a.test", tls="mode: SIMPLE, credentialName: rival", port=443, more=""):
    server = f"{{port: {{number: {port}, name: tls, protocol: HTTPS}}, hosts: [{hosts}], tls: {{{tls}}}, {more}}}"
    return [obj("Gateway", f"selector: {{istio: ingressgateway}}, servers: [{server}]", f"{namespace}/gate")]


def passthrough(namespace):
    route = "{match: [{sniHosts: [a.test]}], route: [{destination: {host: web}}]}"
    rules = obj("VirtualService", f"hosts: ['*.test'], gateways: [{namespace}/gate], tls: [{route}]", "red/site")
    return [*gate(namespace, "'*'", "mode: PASSTHROUGH"), rules]


def record_of(*documents):
    record = obj("ConfigMap", "", f"istio-system/{OWNERS_NAME}")
    return record | {"data": {TLS_HOSTS_KEY: owners_record(world_of(*documents))}}


def names_of_gateways(*documents):
    listeners = map(document_of, snapshot_for(world_of(*documents), GATEWAY, ())[LISTENER].resources.values())
    return {
        name
        for listener in listeners
        for chain in listener["filter_chains"]
        if "k8s-ingress" not in str(chain) and not listener["name"].endswith("_80")
        for name in chain.get("filter_chain_match", {}).get("server_names", ["*"])
    }


@pytest.mark.parametrize("host", ["a.test", "*.test"])
@pytest.mark.parametrize("rival", [gate(), passthrough("red"), passthrough("istio-system")])
@pytest.mark.parametrize("is_ingress_first", [True, False])
def test_a_host_stays_with_whoever_served_it_first(host, rival, is_ingress_first):
    both = (*site(host), *rival)
    record = record_of(*(site(host) if is_ingress_first else rival))
    for _ in range(3):
        assert names_of_gateways(*both, record) == (set() if is_ingress_first else {"a.test"})
        record = record_of(*both, record)
    assert record_of(*site(host), record) == record_of(*site(host))


@pytest.mark.parametrize(
    ("rival", "names"),
    [
        (gate("blue"), {"a.test"}),
        (gate("istio-system"), {"a.test"}),
        (gate(port=9443), {"a.test"}),
        (gate(hosts="A.test, b.test"), {"b.test"}),
        (gate(hosts="'*'", more="bind: 10.0.0.7"), set()),
    ],
)
def test_a_gateway_loses_only_what_would_take_the_host_from_its_owner(rival, names):
    assert names_of_gateways(*site(), *rival, record_of(*site())) == names


@pytest.mark.parametrize(
    ("section", "names", "tls"),
    [("tls", "sniHosts: ['*.test'],", "mode: PASSTHROUGH"), ("tcp", "", "mode: SIMPLE, credentialName: rival")],
)
def test_a_gateway_ignores_subnets_which_envoy_would_match_before_the_host(section, names, tls):
    (gateway,) = gate(hosts="'*'", tls=tls)
    gateway["spec"]["servers"][0]["port"]["protocol"] = "TLS"
    route = f"{{match: [{{{names} destinationSubnets: [10.0.0.0/8]}}], route: [{{destination: {{host: web}}}}]}}"
    rules = obj("VirtualService", f"hosts: ['*.test'], gateways: [gate], {section}: [{route}]", "red/site")
    listeners = snapshot_for(world_of(*site(), gateway, rules, record_of(*site())), GATEWAY, ())[LISTENER].resources
    (secure,) = (document_of(listener) for name, listener in listeners.items() if name.endswith("443"))
    matches = [chain["filter_chain_match"] for chain in secure["filter_chains"]]
    assert matches == [{"server_names": ["*.test"]}, {"server_names": ["a.test"]}]


@pytest.mark.parametrize(
    ("namespace", "level", "is_closed"),
    [("red", "baseline", True), ("red", "privileged", False), ("blue", "baseline", False)],
)
def test_no_other_tenant_answers_for_the_host_of_an_auth_url(namespace, level, is_closed):
    metadata = {"name": namespace, "labels": {"pod-security.kubernetes.io/enforce": level}}
    world = world_of(
        ingress_class(),
        {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata},
        ingress("blue/site", host="a.test", auth_url="https://sso.test/auth"),
        ingress(f"{namespace}/login", host="sso.test"),
    )
    assert bool(closures(world, world.get("Ingress", "blue", "site"), "a.test")) == is_closed
