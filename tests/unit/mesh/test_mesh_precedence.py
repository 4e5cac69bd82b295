"""Istio's defaults, and which of several objects counts for a proxy."""

import pytest

from sextant._systems.mesh.debug.explain import RequestToExplain, explain
from sextant._systems.mesh.generate.config_generator import snapshot_for
from sextant._systems.mesh.model.config import walk
from sextant._systems.mesh.model.kinds import KUBERNETES_GATEWAY
from sextant._systems.mesh.model.locality import Locality
from sextant._systems.mesh.model.settings import MeshSettings, SettingsError, read_settings, with_valid_fields
from sextant._systems.mesh.model.workloads import GATEWAY_NAME, Workload, pod_workload
from sextant._systems.mesh.validation.analyzers import analyze
from sextant._systems.mesh.xds.documents import document_of
from sextant._systems.mesh.xds.resources import CLUSTER, ENDPOINTS, LISTENER, ROUTES
from tests.support.meshes import obj, settings, world_of

HOST = "web.default.svc.cluster.local"
WEB = obj("Service", "selector: {app: web}, ports: [{name: http, port: 80, targetPort: 8080}]", "web")
TO_WEB = f"outbound|80||{HOST}"
SIDECAR = Workload(label_items=frozenset({("app", "web")}))
GATEWAY = Workload("router", label_items=frozenset({("app", "web"), (GATEWAY_NAME, "it")}))
SERVER = obj("Gateway", "servers: [{hosts: ['*'], port: {number: 80, name: a, protocol: HTTP}}]")


def served(type_url, *documents, proxy=SIDECAR):
    found = snapshot_for(world_of(WEB, *documents), proxy, ())[type_url].resources
    return {name: document_of(one) for name, one in found.items()}


def values(document, field):
    return [value for _, name, value in walk(document) if name == field]


def fate(url, *documents, source=""):
    """The clusters that a request goes to, or else the proxy's own answer."""
    world = world_of(WEB, *documents)
    found = explain(world, lambda proxy: snapshot_for(world, proxy, ()), RequestToExplain(url, source, "default"))
    return list(found.clusters) or found.status


def answering(status, more=f"hosts: [{HOST}]", name="it", match="", **meta):
    return obj(
        "VirtualService", f"{more}, http: [{{match: [{match}], directResponse: {{status: {status}}}}}]", name, **meta
    )


def entry(address, name):
    port = "{number: 80, name: http, protocol: HTTP}"
    return obj(
        "ServiceEntry",
        f"hosts: [a.test], ports: [{port}], resolution: STATIC, endpoints: [{{address: {address}}}]",
        name,
    )


def alias(name, target):
    return obj("Service", f"type: ExternalName, externalName: {target}.default.svc.cluster.local", name)


def rule(policy, name="it", more=f"host: {HOST}"):
    return obj("DestinationRule", f"{more}, trafficPolicy: {{{policy}}}", name)


def patch(level, match, operation, value=""):
    change = f"{{operation: {operation}, value: {{{value}}}}}"
    return obj("EnvoyFilter", f"configPatches: [{{applyTo: {level}, match: {{{match}}}, patch: {change}}}]")


def test_a_policy_guards_a_gateways_pods_though_the_gateway_is_gone():
    policy = obj("AuthorizationPolicy", "targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: it}]")
    assert "envoy.filters.http.rbac" in values(served(LISTENER, SERVER, policy, proxy=GATEWAY), "name")


@pytest.mark.parametrize("action", ["DENY", "CUSTOM, provider: {name: a}"])
def test_a_dry_run_enforces_nothing(action):
    policy = obj("AuthorizationPolicy", f"action: {action}, rules: [{{}}]", annotations={"istio.io/dry-run": "True"})
    assert not any("rules" in one for one in values(served(LISTENER, policy), "typed_config"))


@pytest.mark.parametrize("is_enabled", [False, True])
@pytest.mark.parametrize("dry_run", ["false", "true"])
def test_several_custom_providers_deny_what_they_match_unless_enabled(is_enabled, dry_run):
    providers = ", ".join(f"{{name: {name}, envoyExtAuthzGrpc: {{service: {HOST}, port: 80}}}}" for name in "ab")
    custom = "action: CUSTOM, provider: {name: %s}, rules: [{to: [{operation: {ports: ['8080']}}]}]"
    documents = (
        settings(f"extensionProviders: [{providers}], enableMultipleCustomAuthzProviders: {is_enabled}"),
        obj("AuthorizationPolicy", custom % "a", "a"),
        obj("AuthorizationPolicy", custom % "b", "b", annotations={"istio.io/dry-run": dry_run}),
    )
    listeners = served(LISTENER, *documents)
    asked = {name for name in values(listeners, "name") if name.endswith("ext_authz")}
    assert len(asked) == (2 if is_enabled else 0)  # the HTTP filter and the network filter
    assert any("rules" in config for config in values(listeners, "typed_config")) != is_enabled
    warned = [config.name for config, found in analyze(world_of(WEB, *documents)) if "(a, b)" in found.message]
    assert warned == ([] if is_enabled else ["a", "b"])


def test_a_gateway_class_adds_no_grants_to_those_of_the_gateway():
    def allowing(kind, name):
        target = f"{{group: gateway.networking.k8s.io, kind: {kind}, name: {name}}}"
        return obj("AuthorizationPolicy", f"targetRefs: [{target}], rules: [{{}}]", kind.lower())

    def grants(*documents):
        gateway = obj(KUBERNETES_GATEWAY, "gatewayClassName: istio, listeners: [{name: a, port: 81, protocol: HTTP}]")
        listeners = served(LISTENER, SERVER, gateway, *documents, proxy=GATEWAY)
        return {name for policies in values(listeners, "policies") for name in policies}

    of_class = allowing("GatewayClass", "istio")
    assert grants(of_class) == {"ns[default]-policy[gatewayclass]-rule[0]"}
    assert grants(of_class, allowing("Gateway", "it")) == {"ns[default]-policy[gateway]-rule[0]"}


@pytest.mark.parametrize("namespace", ["default", "istio-system"])
def test_a_gateway_class_adds_no_issuers_and_says_so(namespace):
    def trusting(kind, name, where):
        target = f"{{group: gateway.networking.k8s.io, kind: {kind}, name: {name}}}"
        rule = f"{{issuer: {kind}, jwksUri: 'https://a.test/keys'}}"
        return obj("RequestAuthentication", f"targetRefs: [{target}], jwtRules: [{rule}]", f"{where}/{name}")

    gateway = obj(KUBERNETES_GATEWAY, "gatewayClassName: istio, listeners: [{name: a, port: 81, protocol: HTTP}]")
    of_class, own = trusting("GatewayClass", "istio", namespace), trusting("Gateway", "it", "default")
    assert not values(served(LISTENER, SERVER, gateway, of_class, proxy=GATEWAY), "issuer")
    assert set(values(served(LISTENER, SERVER, gateway, of_class, own, proxy=GATEWAY), "issuer")) == {"Gateway"}
    findings = analyze(world_of(gateway, of_class, own))
    assert [config.name for config, found in findings if "has no effect" in found.message] == ["istio"]


def test_a_merge_into_every_filter_does_not_replace_a_wasm_plugin():
    router = "type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"
    merge = patch("HTTP_FILTER", "", "MERGE", f"typed_config: {{'@type': {router}, suppress_envoy_headers: true}}")
    for filters in values(served(LISTENER, obj("WasmPlugin", "url: a.test/b"), merge), "http_filters"):
        assert [
            ("config_discovery" in one, "typed_config" in one) for one in filters if "wasmplugin" in one["name"]
        ] == [(True, False)]
        assert filters[-1]["typed_config"]["suppress_envoy_headers"]


def test_a_condition_on_what_a_filter_has_noted():
    policy = obj("AuthorizationPolicy", "rules: [{when: [{key: 'experimental.envoy.filters.a[b]', values: ['[c]']}]}]")
    item = {"list_match": {"one_of": {"string_match": {"exact": "c"}}}}
    assert values(served(LISTENER, policy), "metadata")[0] == {
        "filter": "envoy.filters.a",
        "path": [{"key": "b"}],
        "value": item,
    }


def test_a_sidecars_policy_without_a_mode_is_registry_only():
    assert fate("http://unknown.test", obj("Sidecar", "outboundTrafficPolicy: {}")) == 502


@pytest.mark.parametrize(
    ("host", "is_seen"), [("~default/*", False), ("~./*", False), (f"~/{HOST}", False), ("~a/*", True)]
)
def test_a_sidecar_excludes_hosts(host, is_seen):
    assert (TO_WEB in served(CLUSTER, obj("Sidecar", f"egress: [{{hosts: ['*/*', '{host}']}}]"))) == is_seen


def test_a_sidecar_chooses_between_namespaces_and_entries_of_one_pool_their_endpoints():
    entries = entry("10.0.0.1", "a/it"), entry("10.0.0.2", "b/it"), entry("10.0.0.3", "b/more")
    found = served(ENDPOINTS, *entries, obj("Sidecar", "egress: [{hosts: ['b/*']}]"))
    assert [one["address"] for one in values(found, "socket_address")] == ["10.0.0.2", "10.0.0.3"]


def test_a_sidecar_imports_wider_routes_and_what_their_delegates_lead_to():
    documents = (
        obj("Sidecar", f"egress: [{{hosts: [./{HOST}]}}]"),
        obj("VirtualService", "hosts: ['*.local'], http: [{delegate: {name: inner}}]"),
        obj("VirtualService", "http: [{route: [{destination: {host: a.test}}]}]", "inner"),
        entry("10.0.0.1", "a/it"),
    )
    assert fate("http://web", *documents) == ["outbound|80||a.test"]
    assert "outbound|80||a.test" in served(CLUSTER, *documents)


def test_the_meshs_defaults_for_export():
    stranger, random = Workload(namespace="else"), rule("loadBalancer: {simple: RANDOM}")
    assert TO_WEB not in served(CLUSTER, settings("defaultServiceExportTo: [.]"), proxy=stranger)
    assert fate("http://web", settings("defaultVirtualServiceExportTo: [.]"), answering(201, name="a/it")) == [TO_WEB]
    found = served(CLUSTER, settings("defaultDestinationRuleExportTo: [.]"), random, proxy=stranger)
    assert found[TO_WEB]["lb_policy"] == "LEAST_REQUEST"


@pytest.mark.parametrize(("export", "status"), [("*", 201), (".", 202)])
def test_of_rival_virtual_services_the_older_wins_unless_the_other_is_private(export, status):
    older = answering(201, name="else/it", creationTimestamp="2020")
    assert fate("http://web", older, answering(202, f"hosts: [web], exportTo: ['{export}']")) == status


def test_a_virtual_service_for_another_port_does_not_hide_the_next():
    assert fate("http://web", answering(201, name="a", match="{port: 81}"), answering(202, name="b")) == 202


def test_a_host_without_a_service_is_served_on_the_ports_of_the_other_hosts():
    other = obj("Service", "ports: [{name: http, port: 90}]", "other")
    assert fate("http://a.test:90", other, answering(201, "hosts: [other, a.test]")) == 201


def test_tls_routes_for_a_part_of_a_wildcard_service():
    wide = obj("ServiceEntry", "hosts: ['*.test'], ports: [{number: 443, name: tls, protocol: TLS}]")
    narrow = obj(
        "VirtualService", "hosts: [a.test], tls: [{match: [{sniHosts: [a.test]}], route: [{destination: {host: web}}]}]"
    )
    assert [fate(f"https://{name}.test", wide, narrow) for name in "ab"] == [[TO_WEB], ["PassthroughCluster"]]


def test_at_a_gateway_whatever_takes_everything_comes_last():
    bound = "hosts: [a.test], gateways: [it]"
    both = answering(201, bound, "a", "{uri: {regex: '.*'}}"), answering(202, bound, "b", "{uri: {exact: /b}}")
    assert fate("http://a.test/b", SERVER, *both, source="it") == 202


def test_a_delegate_in_another_namespace_keeps_its_roots_gateway():
    root = obj(
        "VirtualService",
        "hosts: [a.test], gateways: [it], http: [{match: [{gateways: [it]}], delegate: {name: it, namespace: a}}]",
    )
    assert fate("http://a.test", SERVER, root, answering(201, "hosts: []", "a/it"), source="it") == 201


def test_an_external_name_is_another_name_of_its_target_unless_it_leads_in_a_circle():
    aliases = alias("a", "b"), alias("b", "web"), alias("c", "d"), alias("d", "c")
    routed = obj("VirtualService", "hosts: [a.test], http: [{route: [{destination: {host: a}}]}]")
    assert [fate(host, *aliases, routed) for host in ("a", "a.test", "c")] == [
        [TO_WEB],
        [TO_WEB],
        ["PassthroughCluster"],
    ]


@pytest.mark.parametrize(("export", "policy"), [("*", "RANDOM"), (".", "LEAST_REQUEST")])
def test_the_meshs_default_rule_does_not_hide_a_services_own_from_the_root_namespace(export, policy):
    rules = (
        rule("", "istio-system/all", f"host: '*.local', exportTo: ['{export}']"),
        rule("loadBalancer: {simple: RANDOM}"),
    )
    assert served(CLUSTER, *rules, proxy=Workload("router", "istio-system"))[TO_WEB]["lb_policy"] == policy


def test_a_subsets_port_settings_inherit_nothing():
    subset = "host: web, subsets: [{name: a, trafficPolicy: {portLevelSettings: [{port: {number: 80}}]}}]"
    assert (
        "transport_socket_matches"
        in served(CLUSTER, rule("tls: {mode: DISABLE}", more=subset))[f"outbound|80|a|{HOST}"]
    )


def test_the_proxy_protocol_leaves_mutual_tls_on():
    mutual, _ = served(CLUSTER, rule("proxyProtocol: {}"))[TO_WEB]["transport_socket_matches"]
    assert [one["name"].rpartition(".")[2] for one in values(mutual, "transport_socket")] == ["proxy_protocol", "tls"]


def test_an_upgrade_to_http2_ends_at_the_servers_proxy():
    found = served(CLUSTER, rule("connectionPool: {http: {h2UpgradePolicy: UPGRADE}}"))
    assert [values(found[name], "http2_protocol_options") for name in (TO_WEB, "inbound|8080||")] == [[{}], []]


def test_a_target_port_counts_without_resolution():
    moved = obj("ServiceEntry", "hosts: [a.test], ports: [{number: 80, targetPort: 443, name: a, protocol: HTTP}]")
    assert values(served(CLUSTER, moved), "upstream_port_override") == [443]


def test_a_service_that_prefers_its_clients_zone():
    near = WEB | {"spec": WEB["spec"] | {"trafficDistribution": "PreferClose"}}
    machines = (
        obj("WorkloadEntry", f"address: 10.0.0.{n}, locality: r/z{n}, labels: {{app: web}}", f"m{n}") for n in (1, 2)
    )
    groups = served(ENDPOINTS, near, *machines, proxy=Workload(locality=Locality("r", "z2")))[TO_WEB]["endpoints"]
    assert [(one["locality"]["zone"], one.get("priority", 0)) for one in groups] == [("z2", 0), ("z1", 1)]


def on_nodes(*documents, service=""):
    """The endpoints of ``web``, by priority, for a client on node ``n1``. Nodes 1 and 2 share a zone."""
    names = ("n1", "n2", "n3")
    nodes = (obj("Node", name=name, labels={"topology.kubernetes.io/zone": f"z{name == 'n3'}"}) for name in names)
    pods = (obj("Pod", f"nodeName: {name}", name) for name in names)
    endpoints = [{"addresses": [f"10.0.0.{name[1]}"], "targetRef": {"kind": "Pod", "name": name}} for name in names]
    piece = obj("EndpointSlice", labels={"kubernetes.io/service-name": "web"})
    piece |= {"endpoints": endpoints, "ports": [{"name": "http", "port": 80}]}
    world = world_of(
        obj("Service", f"ports: [{{name: http, port: 80}}], {service}", "web"), piece, *nodes, *pods, *documents
    )
    clients = [pod_workload(world, world.get("Pod", "default", name)) for name in names]
    found = snapshot_for(world, clients[0], ())[ENDPOINTS].resources
    name = max(found, key=len)
    groups = document_of(found[name])["endpoints"]
    ranks = {address[-1]: group.get("priority", 0) for group in groups for address in values(group, "address")[1::2]}
    return ranks, len({client.label_items for client in clients})


def test_endpoints_have_the_labels_of_their_node_and_replicas_differ_by_node_only_if_that_matters():
    failover = "outlierDetection: {}, loadBalancer: {localityLbSetting: {failoverPriority: [kubernetes.io/hostname]}}"
    zoned = obj("DestinationRule", "host: web, subsets: [{name: far, labels: {topology.kubernetes.io/zone: zTrue}}]")
    assert on_nodes() == ({"1": 0, "2": 0, "3": 0}, 2)
    assert on_nodes(zoned) == ({"3": 0}, 2)
    assert on_nodes(rule(failover)) == ({"1": 0, "2": 1, "3": 1}, 3)
    assert on_nodes(service="trafficDistribution: PreferSameNode") == ({"1": 0, "2": 1, "3": 2}, 3)
    assert on_nodes(service="internalTrafficPolicy: Local") == ({"1": 0}, 3)


def test_a_full_name_goes_before_the_short_name_of_a_service():
    rival = entry("10.0.0.1", "it")
    rival["spec"]["hosts"] = ["web.default"]
    assert [fate(host, rival) for host in ("web.default", "web")] == [["outbound|80||web.default"], [TO_WEB]]


def test_a_virtual_service_for_an_alias_without_ports_takes_only_its_full_name():
    gone = answering(410, "hosts: [a]")
    assert [fate(host, alias("a", "web"), gone) for host in ("a.default.svc.cluster.local", "a")] == [410, [TO_WEB]]


def test_an_alias_counts_only_if_it_is_imported():
    sidecar = obj("Sidecar", f"egress: [{{hosts: [./{HOST}]}}], outboundTrafficPolicy: {{}}")
    assert fate("a", alias("a", "web"), sidecar) == 502


def test_an_egress_listeners_protocol_goes_before_the_services():
    sidecar = obj("Sidecar", "egress: [{port: {number: 80, name: a, protocol: TCP}, hosts: ['./*']}]")
    assert fate("web", answering(410), sidecar) == [TO_WEB]


@pytest.mark.parametrize("backend", ["name: a", f"group: networking.istio.io, kind: Hostname, name: {HOST}"])
def test_a_gateways_backend_may_be_an_alias_or_a_host_name(backend):
    gateway = obj("KubernetesGateway", "gatewayClassName: istio, listeners: [{name: a, port: 80, protocol: HTTP}]")
    route = obj("HTTPRoute", f"parentRefs: [{{name: it}}], rules: [{{backendRefs: [{{{backend}, port: 80}}]}}]")
    assert fate("a.test", alias("a", "web"), gateway, route, source="it") == [TO_WEB]


def test_a_host_name_in_another_namespace_needs_a_grant_at_a_gateway():
    listeners = "gatewayClassName: istio, listeners: [{name: a, port: 80, protocol: HTTP}]"
    backend = f"{{group: networking.istio.io, kind: Hostname, name: {HOST}, port: 80}}"
    route = obj("HTTPRoute", f"parentRefs: [{{name: it}}], rules: [{{backendRefs: [{backend}]}}]", "shop/it")
    origin = "{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: shop}"
    grant = obj("ReferenceGrant", f"from: [{origin}], to: [{{group: '', kind: Service}}]")
    documents = obj("KubernetesGateway", listeners, "shop/it"), route
    assert fate("a.test", *documents, source="it.shop") == ["UnknownService"]
    assert fate("a.test", *documents, grant, source="it.shop") == [TO_WEB]


def test_the_older_server_keeps_a_port_that_cannot_be_shared():
    older = obj("Gateway", "servers: [{hosts: ['*'], port: {number: 80, name: a, protocol: TCP}}]", "a")
    assert not served(LISTENER, older, SERVER, proxy=GATEWAY)


def test_a_grpc_web_port_is_bridged():
    service = obj("Service", "selector: {app: web}, ports: [{name: grpc-web-a, port: 90}]", "other")
    assert "envoy.filters.http.grpc_web" in values(served(LISTENER, service)["virtualInbound"], "name")


def test_the_least_version_of_mutual_tls():
    found = served(LISTENER, settings("meshMTLS: {minProtocolVersion: TLSV1_3}"))
    assert set(values(found, "tls_minimum_protocol_version")) == {"TLSv1_3"}


def test_a_cipher_suite_that_envoy_lacks_is_left_out_and_reported():
    tls = "{mode: ISTIO_MUTUAL, cipherSuites: [TLS_AES_128_GCM_SHA256, AES128-SHA]}"
    server = obj("Gateway", f"servers: [{{hosts: [a], port: {{number: 443, name: a, protocol: HTTPS}}, tls: {tls}}}]")
    assert values(served(LISTENER, server, proxy=GATEWAY), "cipher_suites") == [["AES128-SHA"]]
    assert [one.message.split()[0] for _, one in analyze(world_of(server))] == ["spec.servers[0].tls.cipherSuites[0]"]


def test_a_namespaces_log_providers_replace_the_meshs():
    mesh = settings("accessLogFile: /a, extensionProviders: [{name: b, envoyFileAccessLog: {path: /b}}]")
    found = served(LISTENER, mesh, obj("Telemetry", "accessLogging: [{providers: [{name: b}]}]"))
    assert set(values(found, "path")) == {"/b"}


def test_a_log_format_in_json_is_not_a_line_of_text():
    mesh = settings("""accessLogFile: /a, accessLogEncoding: JSON, accessLogFormat: '{"a": "%PROTOCOL%"}'""")
    assert values(served(LISTENER, mesh), "log_format")[0] == {"json_format": {"a": "%PROTOCOL%"}}


def test_a_patch_that_names_no_filter_removes_none():
    assert served(LISTENER, patch("HTTP_FILTER", "", "REMOVE")) == served(LISTENER)


def test_a_merge_leaves_filters_of_other_types_alone():
    router = "'@type': type.googleapis.com/envoy.extensions.filters.http.router.v3.Router, suppress_envoy_headers: true"
    found = served(LISTENER, patch("HTTP_FILTER", "", "MERGE", f"typed_config: {{{router}}}"))
    changed = [one["name"] for one in values(found, "http_filters")[0] if values(one, "suppress_envoy_headers")]
    assert changed == ["envoy.filters.http.router"]


def inbound_http_filters(*documents):
    chains = served(LISTENER, *documents)["virtualInbound"]["filter_chains"]
    chain = next(chain for chain in chains if chain["name"] == "0.0.0.0_8080")
    return [one["name"].rpartition(".")[2] for one in values(chain, "http_filters")[0]]


def test_a_filter_is_merged_into_after_all_insertions():
    anchor = "listener: {filterChain: {filter: {subFilter: {name: a}}}}"
    older = patch("HTTP_FILTER", anchor, "MERGE", "name: b")
    lua = "name: a, typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua}"
    newer = patch("HTTP_FILTER", "", "INSERT_FIRST", lua) | {"metadata": {"name": "newer"}}
    assert inbound_http_filters(older, newer) == ["b", "fault", "cors", "router"]


@pytest.mark.parametrize(("filter_class", "place"), [("AUTHN", 0), ("AUTHZ", 1), ("STATS", 3), ("UNSPECIFIED", 3)])
def test_a_filter_class_places_an_added_filter(filter_class, place):
    change = patch("HTTP_FILTER", "", "ADD", "name: a")
    change["spec"]["configPatches"][0]["patch"]["filterClass"] = filter_class
    assert inbound_http_filters(change, obj("AuthorizationPolicy")).index("a") == place


def test_inbound_chains_and_hosts_have_istios_names():
    ports = "selector: {matchLabels: {app: web}}, portLevelMtls: {'9000': {mode: STRICT}}"
    chains = served(LISTENER, obj("PeerAuthentication", ports))["virtualInbound"]["filter_chains"]
    assert {
        (chain["name"], *values(chain, "cluster"), *(host[0]["name"] for host in values(chain, "virtual_hosts")))
        for chain in chains
    } == {
        ("virtualInbound-blackhole", "BlackHoleCluster"),
        ("virtualInbound", "InboundPassthroughCluster"),
        ("virtualInbound-catchall-http", "InboundPassthroughCluster", "inbound|http|0"),
        ("0.0.0.0_8080", "inbound|8080||", "inbound|http|80"),
    }


def test_patches_find_things_by_service_and_by_its_port():
    found = served(CLUSTER, patch("CLUSTER", f"cluster: {{service: {HOST}}}", "MERGE", "alt_stat_name: a"))
    assert {name for name, one in found.items() if "alt_stat_name" in one} == {TO_WEB, "inbound|8080||"}
    change = patch("HTTP_ROUTE", "routeConfiguration: {portNumber: 80}", "INSERT_BEFORE", "name: a")
    assert values(served(ROUTES, SERVER, change, proxy=GATEWAY)["http.8080"], "routes") == [[{"name": "a"}]]


def test_patches_reach_the_default_chain_and_the_socket_of_automatic_mutual_tls():
    change = patch("FILTER_CHAIN", "listener: {filterChain: {name: PassthroughFilterChain}}", "REMOVE")
    assert "default_filter_chain" not in served(LISTENER, change)["0.0.0.0_80"]
    context = "'@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext, sni: a"
    change = patch(
        "CLUSTER", "", "MERGE", f"transport_socket: {{name: envoy.transport_sockets.tls, typed_config: {{{context}}}}}"
    )
    assert values(served(CLUSTER, change)[TO_WEB], "sni") == ["a"]


@pytest.mark.parametrize(
    "text",
    [
        "connectTimeout: soon",
        "pathNormalization: {normalization: merge_slashes}",
        "defaultHttpRetryPolicy: {attempts: many}",
        "extensionProviders: [{name: a, zipkin: {service: a, port: http}}]",
        "accessLogFormat: text\naccessLogEncoding: JSON",
    ],
)
def test_settings_that_generation_cannot_use_are_refused_by_name(text):
    with pytest.raises(SettingsError, match=text.partition(":")[0]):
        read_settings(text, MeshSettings())


@pytest.mark.parametrize(
    ("text", "is_blocked"),
    [
        ("outboundTrafficPolicy: {mode: REGISTRY_ONLY}\n[", True),
        ("outboundTrafficPolicy: {mode: REGISTRY}", True),
        ("outbound_traffic_policy: registry_only", True),
        ("outboundTrafficPolicy: {mode: ALLOW_ANY}\n# REGISTRY_ONLY\n[", False),
        ("outboundTrafficPolicy: {mode: ALLOW_ANY}  # not REGISTRY_ONLY\ntrustDomain: []", False),
        ("[", False),
    ],
)
def test_an_unreadable_outbound_policy_blocks_after_a_restart(text, is_blocked):
    policy = with_valid_fields(text, MeshSettings()).outbound_traffic_policy
    assert (policy.get("mode") == "REGISTRY_ONLY") == is_blocked


def test_nested_settings_without_effect_are_named():
    text = (
        "{defaultConfig: {drainDuration: 1s, proxyMetadata: {time: x}}, extensionProviders: [{name: a, datadog: {}}]}"
    )
    assert read_settings(text, MeshSettings())[1] == ["defaultConfig.drainDuration", "extensionProviders[0].datadog"]


@pytest.mark.parametrize(
    ("providers", "idle"),
    [
        ("metrics: [prometheus], tracing: [], accessLogging: [envoy]", []),
        ("metrics: []", ["defaultProviders.metrics"]),
        ("metrics: [stackdriver], logging: [envoy]", ["defaultProviders.logging", "defaultProviders.metrics"]),
    ],
)
def test_default_providers_without_effect_are_named(providers, idle):
    assert read_settings(f"defaultProviders: {{{providers}}}", MeshSettings())[1] == idle
