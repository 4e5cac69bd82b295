"""Configuration that the mesh cannot honour is refused, warned about or fails closed; none is dropped silently."""

import re
from pathlib import Path

import pytest

import sextant._systems.mesh
from sextant._systems.mesh.debug.explain import RequestToExplain, explain
from sextant._systems.mesh.generate.authn import NOBODYS_KEY
from sextant._systems.mesh.generate.config_generator import snapshot_for
from sextant._systems.mesh.model.kinds import definitions
from sextant._systems.mesh.model.policies import applying_to, mtls_mode
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.workloads import GATEWAY_NAME, Workload
from sextant._systems.mesh.sources.files import apply, configs_of
from sextant._systems.mesh.validation.analyzers import analyze
from sextant._systems.mesh.validation.checks import problems
from sextant._systems.mesh.validation.unsupported import REFUSED, WITHOUT_EFFECT, warnings
from sextant._systems.mesh.xds.documents import document_of
from sextant._systems.mesh.xds.resources import CLUSTER, LISTENER
from tests.support.meshes import obj, world_of

WEB = obj("Service", "ports: [{name: http, port: 80}]", "web")
TO_WEB = "outbound|80||web.default.svc.cluster.local"
ROUTE = "route: [{destination: {host: web}}]"
READ_INDIRECTLY = re.compile(
    r"not[A-Z]\w+|(request|response)HeaderModifier"  # by composed names
    r"|attributes|defaultValue|environment|literal"  # passed to Envoy with their parents
    r"|extensionRef|description"  # a filter that is refused by its type, and a comment
)


def fields(schema, skipped):
    schema = schema.get("items") or schema
    if isinstance(schema.get("additionalProperties"), dict):
        yield from fields(schema["additionalProperties"], skipped)
    for name, inner in schema.get("properties", {}).items():
        if name not in skipped:
            yield name
            yield from fields(inner, skipped)


def test_every_field_of_every_kind_is_read_or_listed_as_unsupported():
    """A guard for new versions of the definitions: some code that makes configuration must name each field."""
    root = Path(sextant._systems.mesh.__file__).parent
    files = (file for file in root.rglob("*.py") if file.parent.name not in ("validation", "debug", "schema"))
    words = {
        word for file in files for word in re.findall(r"""["'](\w+)["']|(\w+)=""", file.read_text()) for word in word
    }
    unread = {
        (kind, name)
        for kind, definition in definitions().items()
        for name in fields(
            definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"],
            {*REFUSED.get(kind, ()), *WITHOUT_EFFECT.get(kind, ())},
        )
        if name not in words and not READ_INDIRECTLY.fullmatch(name)
    }
    assert not unread


def patch(match):
    return obj(
        "EnvoyFilter", f"configPatches: [{{applyTo: CLUSTER, match: {{{match}}}, patch: {{operation: REMOVE}}}}]"
    )


@pytest.mark.parametrize(
    ("document", "reason"),
    [
        (obj("VirtualService", f"hosts: [web], tcp: [{{match: [{{sourceSubnet: a}}], {ROUTE}}}]"), "sourceSubnet"),
        (
            obj(
                "VirtualService",
                f"hosts: [web], http: [{{match: [{{withoutHeaders: {{'@request.auth.claims.a': {{}}}}}}], {ROUTE}}}]",
            ),
            "only for gateways",
        ),
        (obj("AuthorizationPolicy", "targetRefs: [{kind: Service, name: web}]"), "needs a waypoint"),
        (obj("AuthorizationPolicy", "targetRefs: [{group: networking.istio.io, kind: Gateway, name: a}]"), "group"),
        (patch("context: WAYPOINT, waypoint: {}"), "context: not supported"),
        (patch("listener: {filterChain: {transportSocket: a}}"), "transportSocket: not supported"),
        (patch("proxy: {metadata: {NAME: web-1}}"), "replicas share"),
        (patch("proxy: {proxyVersion: '('}"), "proxyVersion"),
    ],
)
def test_what_would_reach_further_than_written_is_refused(document, reason):
    assert reason in " ".join(problems(*configs_of([document])))


def test_a_field_without_effect_gets_one_warning():
    tls = "mode: SIMPLE, credentialName: a, subjectAltNames: [a], tlsCertificates: [{caCertificates: a}]"
    server = f"hosts: [a], port: {{number: 1, name: a, protocol: TLS, targetPort: 2}}, tls: {{{tls}}}"
    assert [text.split()[0] for text in warnings(*configs_of([obj("Gateway", f"servers: [{{{server}}}]")]))] == [
        "spec.servers[0].port.targetPort",
        "spec.servers[0].tls.subjectAltNames",
        "spec.servers[0].tls.tlsCertificates[0].caCertificates",
    ]
    assert len(warnings(*configs_of([obj("ProxyConfig", "image: {imageType: distroless}")]))) == 1


def with_invalid(document):
    world = World()
    assert len(apply(world, configs_of([WEB, document]))) > 0
    return world


@pytest.mark.parametrize(
    ("spec", "reachable"),
    [
        ("outboundTrafficPolicy: {mode: REGISTRY_ONLY}, egress: [{hosts: ['./*']}, {hosts: [bad]}]", ["web"]),
        ("outboundTrafficPolicy: {mode: REGISTRY_ONLY}, egress: [{hosts: [bad]}]", []),
        ("outboundTrafficPolicy: {mode: registry}", ["web"]),
        ("outboundTrafficPolicy: {mode: ALLOW_ANY}, workloadSelector: {labels: []}", []),
        ("outboundTrafficPolcy: {mode: REGISTRY_ONLY}", []),
        *(
            (f"outboundTrafficPolicy: {{mode: REGISTRY_ONLY}}, egress: {egress}", reachable)
            for egress, reachable in (
                ("{}", []),
                ("[{port: {number: 80, protocol: HTTP}, hosts: [bad]}, {hosts: ['*/*']}]", []),
                ("[{port: {number: 80, protocol: bad}, hosts: ['./*']}, {hosts: ['*/*']}]", []),
                ("[{port: {number: 81}, hosts: [bad]}, {hosts: ['*/*']}]", ["web"]),
                ("[{port: {number: bad}, hosts: ['./*']}, {hosts: ['*/*']}]", ["web"]),
                ("[{port: {number: 80}, hosts: [bad]}, {port: {number: 80}, hosts: ['./*']}]", ["web"]),
            )
        ),
        ("outboundTrafficPolicy: {mode: registry}, egress: []", ["web"]),
    ],
)
def test_an_invalid_sidecar_opens_no_egress(spec, reachable):
    world = with_invalid(obj("Sidecar", spec))
    told = {
        host: explain(world, lambda proxy: snapshot_for(world, proxy, ()), RequestToExplain(host))
        for host in ("web", "outside.test")
    }
    assert [host for host, explanation in told.items() if not explanation.status] == reachable


SERVICE_TARGET = "{group: '', kind: Service, name: web}"
GATEWAY_TARGET = "{group: gateway.networking.k8s.io, kind: Gateway, name: door}"


@pytest.mark.parametrize(
    ("kind", "rest"),
    [
        ("AuthorizationPolicy", "action: DENY, rules: [{to: [{operation: {paths: [/admin]}}]}]"),
        ("AuthorizationPolicy", "rules: [{to: [{operation: {paths: [/open]}}]}]"),
        ("RequestAuthentication", "jwtRules: [{issuer: a.test, jwksUri: 'https://a.test/keys'}]"),
        ("WasmPlugin", "url: 'oci://a.test/b'"),
        ("Telemetry", "accessLogging: [{providers: [{name: envoy}]}]"),
    ],
)
def test_a_stored_policy_for_a_waypoint_reaches_only_its_other_targets(kind, rest):
    for targets in (f"targetRef: {SERVICE_TARGET}", f"targetRefs: [{SERVICE_TARGET}]"):
        assert not with_invalid(obj(kind, f"{targets}, {rest}")).all(kind)
    [kept] = with_invalid(obj(kind, f"targetRefs: [{SERVICE_TARGET}, {GATEWAY_TARGET}], {rest}")).all(kind)
    assert kept.spec == obj(kind, f"targetRefs: [{GATEWAY_TARGET}], {rest}")["spec"]


def test_a_policy_with_another_fault_fails_closed_at_its_other_targets():
    spec = f"targetRefs: [{SERVICE_TARGET}, {GATEWAY_TARGET}], action: DENY, rules: [{{when: [{{key: a}}]}}]"
    [kept] = with_invalid(obj("AuthorizationPolicy", spec)).all("AuthorizationPolicy")
    assert ([target["name"] for target in kept.targets], kept.spec["rules"]) == (["door"], [{}])


@pytest.mark.parametrize("form", ["targetRef: %s", "targetRefs: [%s]"])
@pytest.mark.parametrize(
    ("kind", "rest", "closed"),
    [
        ("AuthorizationPolicy", "rules: [{}]", {"rules": []}),
        ("AuthorizationPolicy", "action: DENY, rules: [{to: [{operation: {paths: [/a]}}]}]", {"rules": [{}]}),
        ("RequestAuthentication", "jwtRules: [{issuer: a.test}]", {"jwtRules": [{"jwks": NOBODYS_KEY}]}),
        ("WasmPlugin", "url: 'oci://a.test/b'", {"url": "file://"}),
    ],
)
def test_a_target_of_the_wrong_group_closes_only_the_gateway_of_that_name(form, kind, rest, closed):
    world = with_invalid(obj(kind, f"{form % '{group: networking.istio.io, kind: Gateway, name: door}'}, {rest}"))
    door, other = (Workload("router", label_items=frozenset({(GATEWAY_NAME, name)})) for name in ("door", "other"))
    [kept] = applying_to(world, kind, door)
    assert closed.items() <= kept.spec.items()
    assert not applying_to(world, kind, other)
    assert not applying_to(world, kind, Workload())


@pytest.mark.parametrize("targets", ["a", "[a]", "[{kind: [Service]}]", "{kind: Service}"])
def test_a_policy_with_malformed_targets_fails_closed_in_its_namespace(targets):
    [kept] = with_invalid(obj("AuthorizationPolicy", f"targetRefs: {targets}")).all("AuthorizationPolicy")
    assert kept.spec == {"rules": []}


def test_a_peer_authentication_with_a_malformed_selector_outranks_an_older_one_until_it_is_mended():
    world = world_of(obj("PeerAuthentication", "mtls: {mode: PERMISSIVE}", "a"))
    for spec, mode in (
        ("mtls: {mode: strict}", "PERMISSIVE"),  # it would lose if it were valid
        ("selector: {matchLabels: [a]}, mtls: {mode: STRICT}", "STRICT"),
        ("mtls: {mode: STRICT}", "PERMISSIVE"),
    ):
        apply(world, configs_of([obj("PeerAuthentication", spec, "b")]))
        assert mtls_mode(world, Workload(), 80) == mode


def test_a_stored_object_keeps_what_istio_applies_to_sidecars():
    removal = "{applyTo: CLUSTER, match: {context: %s}, patch: {operation: REMOVE}}"
    patches = obj("EnvoyFilter", f"configPatches: [{removal % 'WAYPOINT'}, {removal % 'SIDECAR_OUTBOUND'}]")
    assert TO_WEB not in snapshot_for(with_invalid(patches), Workload(), ())[CLUSTER].resources
    rules = f"http: [{{directResponse: {{status: 403}}}}], tcp: [{{match: [{{sourceSubnet: a, port: 1}}], {ROUTE}}}]"
    world = with_invalid(obj("VirtualService", f"hosts: [web], {rules}"))
    assert explain(world, lambda proxy: snapshot_for(world, proxy, ()), RequestToExplain("web")).status == 403


def test_an_invalid_rule_that_asks_for_tls_lets_no_plain_text_out():
    world = with_invalid(obj("DestinationRule", "host: web, trafficPolicy: {tls: {mode: MUTUAL}}"))
    cluster = document_of(snapshot_for(world, Workload(), ())[CLUSTER].resources[TO_WEB])
    assert cluster["transport_socket"]["name"] == "envoy.transport_sockets.tls"
    assert not with_invalid(obj("DestinationRule", "host: web, subsets: [{name: 'a b'}]")).all("DestinationRule")


def test_a_backend_with_unknown_well_known_authorities_is_not_trusted():
    validation = "validation: {hostname: a.test, wellKnownCACertificates: example.com/own}"
    world = world_of(
        WEB, obj("BackendTLSPolicy", f"targetRefs: [{{group: '', kind: Service, name: web}}], {validation}")
    )
    context = document_of(snapshot_for(world, Workload(), ())[CLUSTER].resources[TO_WEB])["transport_socket"]
    assert "trusted_ca" not in context["typed_config"]["common_tls_context"]["validation_context"]


def test_an_invalid_ingress_listener_with_tls_closes_its_port():
    listener = "{port: {number: %s, protocol: HTTPS, name: a}, defaultEndpoint: ':80', tls: {mode: %s}}"
    valid = listener % (82, "SIMPLE, serverCertificate: /c, privateKey: /k")
    ingress = f"{listener % (81, 'MUTUAL, credentialName: c')}, {valid}, {listener % ('x', 'SIMPLE')}, a, {{tls: a}}"
    world = with_invalid(obj("Sidecar", f"ingress: [{ingress}]"))
    apply(world, configs_of([obj("PeerAuthentication", "mtls: {mode: DISABLE}")]))
    snapshot = snapshot_for(world, Workload(), ())
    chains = document_of(snapshot[LISTENER].resources["virtualInbound"])["filter_chains"]
    by_port = {chain["filter_chain_match"].get("destination_port"): chain for chain in chains}
    assert by_port[81]["filters"][-1]["typed_config"]["cluster"] == "inbound|81||"
    [group] = document_of(snapshot[CLUSTER].resources["inbound|81||"])["load_assignment"]["endpoints"]
    assert [one["endpoint"]["address"] for one in group["lb_endpoints"]] == [{"pipe": {"path": "/dev/null"}}]
    assert "transport_socket" in by_port[82]


@pytest.mark.parametrize(
    "place", ["backendRefs: [{name: web, port: 80}], %s", "backendRefs: [{name: web, port: 80, %s}]"]
)
def test_a_rule_that_gains_external_authentication_stops_serving(place):
    route = f"parentRefs: [{{group: '', kind: Service, name: web}}], rules: [{{{place}}}]"
    world = world_of(WEB, obj("HTTPRoute", route % "filters: []"))
    guard = "filters: [{type: ExternalAuth, externalAuth: {protocol: HTTP, backendRef: {name: web, port: 80}}}]"
    apply(world, configs_of([obj("HTTPRoute", route % guard)]))
    assert explain(world, lambda proxy: snapshot_for(world, proxy, ()), RequestToExplain("web")).status == 500
    assert any("filter ExternalAuth is not supported" in finding.message for _, finding in analyze(world))


@pytest.mark.parametrize(("mode", "count"), [("ISTIO_MUTUAL", 1), ("MUTUAL", 0)])
def test_a_listeners_cipher_suites_get_a_warning_with_the_meshs_own_tls(mode, count):
    options = f"gateway.istio.io/tls-terminate-mode: {mode}, gateway.istio.io/tls-cipher-suites: AES128-SHA"
    listener = f"name: a, port: 443, protocol: HTTPS, tls: {{options: {{{options}}}}}"
    gateway = obj("Gateway", f"gatewayClassName: istio, listeners: [{{{listener}}}]")
    [config] = configs_of([gateway | {"apiVersion": "gateway.networking.k8s.io/v1"}])
    assert sum("tls-cipher-suites] with ISTIO_MUTUAL" in warning for warning in warnings(config)) == count
