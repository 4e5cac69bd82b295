"""Traffic that Istio stops is stopped here too."""

import json

from sextant._systems.mesh.generate.config_generator import snapshot_for
from sextant._systems.mesh.generate.outbound import outbound_listeners
from sextant._systems.mesh.model.workloads import Workload
from sextant._systems.mesh.xds.documents import document_of
from sextant._systems.mesh.xds.resources import LISTENER
from tests.support.meshes import obj, world_of

TLS_PORT = "ports: [{number: 443, name: tls, protocol: TLS}]"


def chains(*objects, port=443, **labels):
    proxy = Workload(label_items=frozenset(labels.items()))
    (listener,) = (found for found in outbound_listeners(world_of(*objects), proxy) if found.name == f"0.0.0.0_{port}")
    return document_of(listener)["filter_chains"]


def server_names(*objects):
    return [chain.get("filter_chain_match", {}).get("server_names") for chain in chains(*objects)]


def test_a_tls_entry_with_a_network_needs_its_server_name():
    entry = obj("ServiceEntry", f"hosts: [files.test], addresses: [198.51.100.11/32], {TLS_PORT}")
    assert server_names(entry) == [["files.test"]]


def test_a_tls_rule_leaves_no_default_route():
    entry = obj("ServiceEntry", f"hosts: ['*.store.test'], {TLS_PORT}")
    rule = "{match: [{sniHosts: [ours.store.test]}], route: [{destination: {host: '*.store.test'}}]}"
    assert server_names(entry, obj("VirtualService", f"hosts: ['*.store.test'], tls: [{rule}]")) == [
        ["ours.store.test"]
    ]


def test_a_tcp_rule_needs_its_source_labels_beside_its_gateways():
    entry = obj("ServiceEntry", "hosts: [db.test], ports: [{number: 5432, name: db, protocol: TCP}]")
    rule = "{match: [{gateways: [mesh], sourceLabels: {app: tester}}], route: [{destination: {host: staging.test}}]}"
    service = obj("VirtualService", f"hosts: [db.test], tcp: [{rule}]")
    assert "staging.test" in json.dumps(chains(entry, service, port=5432, app="tester"))
    assert "staging.test" not in json.dumps(chains(entry, service, port=5432, app="client"))


def test_a_request_principals_issuer_is_not_a_prefix():
    policy = obj("AuthorizationPolicy", "rules: [{from: [{source: {requestPrincipals: ['https://id.test/*']}}]}]")
    listeners = snapshot_for(world_of(policy), Workload(), ())[LISTENER]
    text = json.dumps(document_of(listeners.resources["virtualInbound"]))
    assert '"exact": "https://id.test"' in text
    assert '"prefix": "https://id.test/"' not in text
