"""Egress, aliases and EnvoyFilters with the listeners of captured traffic, and ``explain`` beside real Envoy."""

import json
import random
from collections import Counter

import pytest
import pytest_asyncio

from sextant._systems.mesh.inject.pods import InjectionConfig, inject_manifest
from sextant._systems.mesh.model.push_context import World
from tests.support.captured_mesh import PODS, PROTOCOLS, SERVERS, CapturedMesh, client_hello
from tests.support.effort import scaled
from tests.support.meshes import TokenIssuer, needs_envoy, obj, settings

pytestmark = [
    pytest.mark.ci,
    *needs_envoy,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.xdist_group("mesh-captured"),
]
ONE, TWO, THREE, CLUSTER_IP = (SERVERS[name] for name in ("one", "two", "three", "cluster-ip"))
WEB = "web.shop.svc.cluster.local"
CLOSED = settings("outboundTrafficPolicy: {mode: REGISTRY_ONLY}")
ISSUER = TokenIssuer()
NOT_HTTP = b"\x00\x01 neither HTTP nor TLS\r\n\r\n"
TYPES = "type.googleapis.com/envoy.extensions.filters"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh():
    async with CapturedMesh() as found:
        yield found


def entry(mesh, host, protocol, more="", name=None):
    declared = "" if protocol == "auto" else f", protocol: {protocol.upper()}"
    port = f"{{number: {mesh.ports[protocol]}, name: a{declared}}}"
    return obj("ServiceEntry", f"hosts: ['{host}'], ports: [{port}], {more}", name or host.replace("*", "any"))


def at(address):
    return f"resolution: STATIC, endpoints: [{{address: {address}}}]"


def alias(name, target, ports=""):
    return obj("Service", f"type: ExternalName, externalName: {target}, ports: [{ports}]", name)


async def greets(mesh, address, server_name):
    return (await mesh.dial(address, mesh.ports["tls"], client_hello(server_name))).server


async def test_an_external_name_opens_no_egress_and_is_a_name_of_a_service_entry(mesh):
    billing = alias("billing", "billing.partner.test", f"{{name: http, port: {mesh.ports['http']}}}")
    await mesh.apply(CLOSED, billing)
    assert await mesh.request(ONE, "billing") == ("", 502)
    await mesh.apply(billing)
    assert await mesh.request(ONE, "billing") == ("one", 200)
    entries = (entry(mesh, "billing.partner.test", protocol, at(TWO), protocol) for protocol in ("http", "tls"))
    await mesh.apply(CLOSED, billing, *entries)
    assert await mesh.request(ONE, "billing") == ("two", 200)
    assert [await greets(mesh, ONE, name) for name in ("billing.default", "other.test")] == ["two", ""]


async def test_a_virtual_service_for_an_alias_applies_to_the_alias_alone(mesh):
    legacy = alias("legacy", WEB, f"{{name: http, port: {mesh.ports['http']}}}")
    await mesh.apply(legacy, obj("VirtualService", "hosts: [legacy], http: [{directResponse: {status: 410}}]"))
    names = ("legacy.default.svc.cluster.local", "legacy", WEB)
    assert [(await mesh.request(CLUSTER_IP, name)).status for name in names] == [410, 410, 200]


async def test_a_tls_entry_lets_out_only_its_server_names(mesh):
    await mesh.apply(CLOSED, entry(mesh, "files.test", "tls", f"addresses: [{ONE}/32]"))
    assert [await greets(mesh, ONE, name) for name in ("files.test", "other.test")] == ["one", ""]
    rule = "{match: [{sniHosts: [ours.store.test]}], route: [{destination: {host: '*.store.test'}}]}"
    routes = obj("VirtualService", f"hosts: ['*.store.test'], tls: [{rule}]")
    await mesh.apply(CLOSED, entry(mesh, "*.store.test", "tls"), routes)
    assert [await greets(mesh, ONE, f"{name}.store.test") for name in ("ours", "theirs")] == ["one", ""]


async def test_a_tcp_rule_needs_all_its_conditions(mesh):
    rules = (
        "{match: [{gateways: [mesh], sourceLabels: {app: web}}], route: [{destination: {host: staging.test}}]}, "
        "{route: [{destination: {host: db.test}}]}"
    )
    await mesh.apply(
        entry(mesh, "db.test", "tcp", f"addresses: [{THREE}], {at(ONE)}"),
        entry(mesh, "staging.test", "tcp", f"addresses: [{TWO}], {at(TWO)}"),
        obj("VirtualService", f"hosts: [db.test], tcp: [{rules}]"),
    )
    assert [(await mesh.dial(THREE, mesh.ports["tcp"], NOT_HTTP, pod)).server for pod in PODS] == ["one", "two"]


async def test_a_consumers_route_reaches_a_host_of_another_namespace_that_its_sidecar_does_not_import(mesh):
    port = mesh.ports["http"]
    backend = f"{{group: networking.istio.io, kind: Hostname, name: other.shop.svc.cluster.local, port: {port}}}"
    parent = "{group: '', kind: Service, name: web, namespace: shop}"
    await mesh.apply(
        obj("Service", f"selector: {{app: other}}, ports: [{{name: http, port: {port}}}]", "shop/other"),
        obj("WorkloadEntry", f"address: {TWO}, labels: {{app: other}}", "shop/other"),
        obj("HTTPRoute", f"parentRefs: [{parent}], rules: [{{backendRefs: [{backend}]}}]"),
        obj("Sidecar", f"egress: [{{hosts: [shop/{WEB}]}}]"),
    )
    assert [(await mesh.request(CLUSTER_IP, WEB, source=pod)).server for pod in PODS] == ["two", "app"]


async def test_a_connected_proxy_fails_over_by_node_once_a_rule_asks_for_it(mesh):
    ports = [{"name": "http", "port": mesh.ports["http"]}]
    nodes = {ONE: "node-of-client", TWO: "node-of-web", THREE: "another"}
    piece = obj("EndpointSlice", labels={"kubernetes.io/service-name": "near"})
    piece |= {"ports": ports, "endpoints": [{"addresses": [host], "nodeName": node} for host, node in nodes.items()]}
    failover = "outlierDetection: {}, loadBalancer: {localityLbSetting: {failoverPriority: [kubernetes.io/hostname]}}"
    rule = obj("DestinationRule", f"host: near, trafficPolicy: {{{failover}}}")
    await mesh.apply(obj("Service", f"ports: {json.dumps(ports)}", "near"), piece, rule)
    for pod, server in (("client", "one"), ("web", "two")):
        assert {(await mesh.request(THREE, "near.default", source=pod)).server for _ in range(10)} == {server}


def envoy_filter(*patches, name="istio-system/it"):
    return obj("EnvoyFilter", f"configPatches: [{', '.join(f'{{{patch}}}' for patch in patches)}]", name)


def answering(status, match, operation="INSERT_BEFORE"):
    code = f"function envoy_on_request(h) h:respond({{[':status'] = '{status}'}}, '') end"
    config = f"'@type': {TYPES}.http.lua.v3.Lua, default_source_code: {{inline_string: {json.dumps(code)}}}"
    value = f"name: lua-{status}, typed_config: {{{config}}}"
    return f"applyTo: HTTP_FILTER, match: {{{match}}}, patch: {{operation: {operation}, value: {{{value}}}}}"


def beside(name, context="SIDECAR_INBOUND"):
    manager = "envoy.filters.network.http_connection_manager"
    return (
        f"context: {context}, listener: {{filterChain: {{filter: {{name: {manager}, subFilter: {{name: {name}}}}}}}}}"
    )


@pytest.mark.parametrize(
    ("match", "operation", "status"),
    [
        (beside("istio.metadata_exchange"), "INSERT_BEFORE", 401),
        (beside("istio.metadata_exchange"), "INSERT_AFTER", 401),
        (beside("istio.stats"), "INSERT_BEFORE", 403),
        (beside("envoy.filters.http.grpc_stats", "SIDECAR_OUTBOUND"), "INSERT_AFTER", 401),
        (beside("istio.alpn", "SIDECAR_OUTBOUND"), "REPLACE", 401),
        ("proxy: {metadata: {ROLE: client}, proxyVersion: '^1\\.[0-9]+'}", "INSERT_FIRST", 401),
        ("proxy: {metadata: {MAINTENANCE: 'on'}}", "INSERT_FIRST", 403),
        ("proxy: {proxyVersion: '^1\\.9\\.'}", "INSERT_FIRST", 403),
    ],
)
async def test_a_filter_goes_where_istio_puts_it_and_only_into_the_proxies_that_match(mesh, match, operation, status):
    """The inserted filter answers 401, and the policy behind ``istio.metadata_exchange`` answers 403."""
    await mesh.apply(obj("AuthorizationPolicy", name="shop/nothing"), envoy_filter(answering(401, match, operation)))
    assert (await mesh.request(CLUSTER_IP, WEB)).status == status


async def test_istios_network_filters_are_anchors_too(mesh):
    deny = f"name: deny, typed_config: {{'@type': {TYPES}.network.rbac.v3.RBAC, stat_prefix: a, rules: {{}}}}"
    for name in ("istio.metadata_exchange", "istio.stats"):
        match = f"context: SIDECAR_INBOUND, listener: {{filterChain: {{filter: {{name: {name}}}}}}}"
        change = f"operation: INSERT_AFTER, value: {{{deny}}}"
        await mesh.apply(envoy_filter(f"applyTo: NETWORK_FILTER, match: {{{match}}}, patch: {{{change}}}"))
        assert (await mesh.dial(CLUSTER_IP, mesh.ports["tcp"], NOT_HTTP)).server == ""
    await mesh.apply()
    assert (await mesh.dial(CLUSTER_IP, mesh.ports["tcp"], NOT_HTTP)).server == "app"


async def test_an_inbound_virtual_host_is_named_by_the_services_port(mesh):
    """The rate limit is written as in Istio's documentation. The older Service gives the target port its name."""
    limiter = (
        "'@type': type.googleapis.com/udpa.type.v1.TypedStruct, "
        f"type_url: {TYPES}.http.local_ratelimit.v3.LocalRateLimit"
    )
    always = "{default_value: {numerator: 100}, runtime_key: a}"
    bucket = "token_bucket: {max_tokens: 1, fill_interval: 3600s}"
    limit = f"{{stat_prefix: a, {bucket}, filter_enabled: {always}, filter_enforced: {always}}}"
    configs = f"typed_per_filter_config: {{limit: {{{limiter}, value: {limit}}}}}"
    ports = f"ports: [{{name: http, port: 80, targetPort: {mesh.ports['http']}}}]"
    await mesh.apply(
        obj("Service", f"selector: {{app: web}}, {ports}", "shop/front", creationTimestamp="2020-01-01T00:00:00Z"),
        envoy_filter(
            "applyTo: HTTP_FILTER, match: {context: SIDECAR_INBOUND}, patch: {operation: INSERT_BEFORE, "
            f"value: {{name: limit, typed_config: {{{limiter}, value: {{stat_prefix: a}}}}}}}}",
            "applyTo: VIRTUAL_HOST, match: {routeConfiguration: {vhost: {name: 'inbound|http|80'}}}, "
            f"patch: {{operation: MERGE, value: {{{configs}}}}}",
        ),
    )
    assert [(await mesh.request(CLUSTER_IP, WEB)).status for _ in range(2)] == [200, 429]


async def test_a_policy_selects_by_the_canonical_labels_that_injection_adds(mesh):
    spec = "serviceAccountName: web, containers: [{name: app}]"
    pod = obj("Pod", spec, "shop/web", labels={"app": "web", "version": "v1"}) | {"status": {"podIP": PODS["web"][1]}}
    injected = inject_manifest(World(), InjectionConfig(), pod, "shop")
    labels = "service.istio.io/canonical-name: web, service.istio.io/canonical-revision: v1"
    rules = "action: DENY, rules: [{to: [{operation: {paths: [/admin]}}]}]"
    await mesh.apply(obj("AuthorizationPolicy", f"selector: {{matchLabels: {{{labels}}}}}, {rules}", "shop/it"))
    assert (await mesh.request(CLUSTER_IP, WEB, "/admin")).status == 200
    await mesh.replace_pod(injected)
    assert [(await mesh.request(CLUSTER_IP, WEB, path)).status for path in ("/", "/admin")] == [200, 403]


SOURCES = {
    "principals": ["cluster.local/ns/default/sa/client", "*/sa/web", "cluster.local/ns/shop/*", "*"],
    "namespaces": ["default", "sh*", "other"],
    "requestPrincipals": ["*", "https://login.test/buyer", "https://login.test/*", "*/seller"],
    "ipBlocks": ["127.0.0.0/8", "192.0.2.0/24"],
    "remoteIpBlocks": ["127.0.0.0/8", "192.0.2.0/24"],
}
OPERATIONS = {
    "hosts": ["web.shop*", "WEB.SHOP", "*.local"],
    "methods": ["GET", "P*"],
    "paths": ["/admin", "/admin*", "*/b", "/a/{*}", "/{*}/{**}"],
}
CONDITIONS = {
    "request.headers[x-key]": ["a", "*"],
    "request.auth.claims[groups]": ["x", "y*"],
    "request.auth.audiences": ["shop"],
    "connection.sni": ["*.local", "*.test"],
    "destination.ip": [PODS["web"][1], "192.0.2.1"],
}
PATHS = ("/", "/admin", "/admin?x=/b", "/a/b", "/a/../admin", "//admin", "/%61dmin", "/a%2Fb", "/admin/./b", "/a/b/..")
HEADERS = (
    *({}, {}, {"x-key": "a"}, {"x-key": "b"}, {"x-forwarded-for": "192.0.2.7"}),
    *(ISSUER.bearer(aud="shop", groups=["x"]), ISSUER.bearer(sub="seller", groups="yes"), ISSUER.bearer(iss="else")),
)
OUTSIDE = ("a.test", "b.test", "*.wild.test")
NAMES = (*OUTSIDE[:2], "x.wild.test", "y.wild.test", "unknown.test", "legacy", WEB, "web.shop")


def random_fields(rng, choices):
    return {
        rng.choice((key, f"not{key[0].upper()}{key[1:]}")): rng.sample(choices[key], min(len(choices[key]), 2))[
            : rng.randint(1, 2)
        ]
        for key in rng.sample(list(choices), rng.randint(1, 2))
    }


def random_rule(rng, mesh):
    key = rng.choice(list(CONDITIONS))
    sources = rng.choice(
        (SOURCES, SOURCES, {"serviceAccounts": ["default/client", "web"], "ipBlocks": SOURCES["ipBlocks"]})
    )
    parts = {
        "from": [{"source": random_fields(rng, sources)} for _ in range(rng.randint(1, 2))],
        "to": [{"operation": random_fields(rng, OPERATIONS | {"ports": [str(n) for n in mesh.ports.values()]})}],
        "when": [{"key": key, rng.choice(("values", "notValues")): [rng.choice(CONDITIONS[key])]}],
    }
    return {name: parts[name] for name in rng.sample(list(parts), rng.randint(1, 2))}


def random_security(rng, mesh):
    for index in range(rng.randint(0, 2)):
        rules = json.dumps([random_rule(rng, mesh) for _ in range(rng.randint(1, 2))])
        scope = rng.choice(("", "", "", "selector: {matchLabels: {app: other}},"))
        spec = f"{scope} action: {rng.choice(('ALLOW', 'DENY'))}, rules: {rules}"
        yield obj("AuthorizationPolicy", spec, f"{rng.choice(('shop', 'istio-system'))}/p{index}")
    more = rng.choice(("", "", "", "audiences: [shop]", "presence: REQUIRED"))
    rule = f"issuer: 'https://login.test', jwks: {json.dumps(ISSUER.jwks)}, {more}"
    yield obj("RequestAuthentication", f"jwtRules: [{{{rule}}}]", rng.choice(("shop/it", "shop/it", "other/it")))
    usual, special = (rng.choice(("STRICT", "PERMISSIVE", "DISABLE")) for _ in range(2))
    by_port = f"portLevelMtls: {{'{rng.choice(list(mesh.ports.values()))}': {{mode: {special}}}}}"
    spec = f"selector: {{matchLabels: {{app: web}}}}, mtls: {{mode: {usual}}}, {by_port}"
    yield obj("PeerAuthentication", spec, "shop/it")
    if rng.random() < 0.2:
        yield obj("DestinationRule", f"host: {WEB}, trafficPolicy: {{tls: {{mode: DISABLE}}}}")


def random_egress(rng, mesh):
    mode = rng.choice(("ALLOW_ANY", "REGISTRY_ONLY"))
    normalization = rng.choice(("BASE", "NONE", "MERGE_SLASHES", "DECODE_AND_MERGE_SLASHES"))
    yield settings(f"outboundTrafficPolicy: {{mode: {mode}}}, pathNormalization: {{normalization: {normalization}}}")
    yield alias("legacy", rng.choice((WEB, "a.test", "unknown.test")))
    for index in range(rng.randint(1, 5)):
        more = (
            rng.choice(("", "", f"addresses: [{ONE}],", f"addresses: [{TWO}/31],"))
            + rng.choice(("", "", "exportTo: ['.'],"))
            + rng.choice(("resolution: NONE", at(TWO), at(THREE)))
        )
        name = f"{rng.choice(('default', 'shop'))}/e{index}"
        yield entry(mesh, rng.choice(OUTSIDE), rng.choice(PROTOCOLS), more, name)
    to = f"route: [{{destination: {{host: '{rng.choice(OUTSIDE)}'}}}}]"
    yield obj(
        "VirtualService",
        rng.choice(
            (
                f"hosts: ['*.wild.test'], tls: [{{match: [{{sniHosts: [x.wild.test]}}], {to}}}]",
                f"hosts: [a.test], tcp: [{{match: [{{sourceLabels: {{app: web}}}}], {to}}}]",
                f"hosts: [b.test, legacy], http: [{{match: [{{uri: {{prefix: /admin}}}}], {to}}}]",
            )
        ),
    )
    if rng.random() < 0.6:
        hosts = ("./*", "shop/*", "*/a.test", "*/*.wild.test", "~/*", "*/*")
        port = f"{{number: {rng.choice(list(mesh.ports.values()))}, name: a, protocol: {rng.choice(('HTTP', 'TCP'))}}}"
        egress = [f"{{port: {port}, hosts: {rng.sample(hosts, 2)}}}", f"{{hosts: {rng.sample(hosts, 2)}}}"]
        policy = rng.choice(("", "outboundTrafficPolicy: {mode: ALLOW_ANY}", "outboundTrafficPolicy: {}"))
        namespace = rng.choice(("default", "shop", "istio-system"))
        yield obj("Sidecar", f"egress: [{', '.join(egress[rng.randint(0, 1) :])}], {policy}", f"{namespace}/it")


def predicted_server(explanation, dialed):
    """The server that an explanation says is reached: that of the last endpoint that it names."""
    steps = {step.stage: step.decision for step in explanation.steps}
    if explanation.status or "endpoints" not in steps:
        return ""
    address = dialed if "asked for" in steps["endpoints"] else steps["endpoints"].partition(":")[0]
    return "app" if "server" in steps else next(name for name, host in SERVERS.items() if host == address)


async def compare(rng, mesh):
    """Send a random request, and return its outcome, which ``explain`` must have predicted."""
    is_internal = rng.random() < 0.5
    host = rng.choice((CLUSTER_IP, CLUSTER_IP, PODS["web"][1]) if is_internal else (ONE, TWO, THREE))
    name, port = rng.choice(NAMES[-3:] if is_internal else NAMES), rng.choice(("http", *PROTOCOLS))
    scheme = rng.choice(("http", "https", "tcp", *[{"tls": "https", "tcp": "tcp"}.get(port, "http")] * 5))
    source, method, path, headers = (rng.choice(one) for one in (list(PODS), ("GET", "POST"), PATHS, HEADERS))
    source = "client" if host == PODS["web"][1] else source  # a pod's connections to itself are not captured
    if scheme == "http":
        outcome = await mesh.request(host, name, path, headers, port=port, method=method, source=source)
    else:
        outcome = await mesh.dial(host, mesh.ports[port], client_hello(name) if scheme == "https" else NOT_HTTP, source)
    url = f"{scheme}://{host}:{mesh.ports[port]}{path}"
    told = mesh.explain(url, {"host": name, **headers}, source=f"{source}.{PODS[source][0]}", method=method)
    context = "\n".join(map(str, ((url, name, source, method, headers), outcome, *told.steps)))
    # entries of one host pool their endpoints, and explain follows only the first
    pooled = any(step.stage == "endpoints" and ", " in step.decision for step in told.steps)
    assert outcome.server == predicted_server(told, host) or (pooled and outcome.server in ("two", "three")), context
    assert scheme != "http" or outcome.status in (0, told.status or 200), context
    return outcome


@pytest.mark.parametrize("seed", range(scaled(2)))
@pytest.mark.long(but_every=2)
async def test_explain_agrees_with_envoy_under_random_authorization_sidecars_and_egress(mesh, seed):
    rng, outcomes = random.Random(seed), Counter()
    for _ in range(6):
        await mesh.apply(*random_security(rng, mesh), *random_egress(rng, mesh))
        outcomes.update([await compare(rng, mesh) for _ in range(40)])
    assert len(outcomes) >= 5, outcomes
