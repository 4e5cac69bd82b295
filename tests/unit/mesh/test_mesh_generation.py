"""Istio's names, who gets which secret, incremental results that equal fresh ones, and Envoy's own verdict."""

import json
import random
import subprocess
from dataclasses import replace

import pytest

from sextant._systems.mesh.ca.authority import Authority
from sextant._systems.mesh.debug.plan import plan
from sextant._systems.mesh.generate.config_generator import snapshot_for
from sextant._systems.mesh.generate.envoy import address
from sextant._systems.mesh.generate.secrets import authority_secret, certificate_secret
from sextant._systems.mesh.inject.bootstrap import bootstrap
from sextant._systems.mesh.model.config import walk
from sextant._systems.mesh.model.kinds import definitions
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.workloads import GATEWAY_NAME, Workload
from sextant._systems.mesh.sources.cluster import follow_settings
from sextant._systems.mesh.sources.files import apply, configs_of, withdraw
from sextant._systems.mesh.validation.analyzers import analyze
from sextant._systems.mesh.xds.documents import document_of
from sextant._systems.mesh.xds.resources import CLUSTER, ENDPOINTS, LISTENER, ROUTES, SECRET
from tests.support.effort import scaled
from tests.support.meshes import ENVOY, needs_envoy, obj, settings, world_of

pytestmark = pytest.mark.slow

WEB = "web.default.svc.cluster.local"
PAIR = Authority.create("tests", 1.7e9).issue(["a.test"], 1.7e9)
SIDECAR = Workload(label_items=frozenset({("app", "web")}), reports_metrics=True)
GATEWAY = Workload("router", label_items=frozenset({(GATEWAY_NAME, "it")}))
PROXYLESS = replace(SIDECAR, type="grpc")
TO_WEB = "route: [{destination: {host: web}}]"
OBJECTS = [
    obj(
        "Service",
        (
            "clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80, targetPort: 8080}, {name: "
            "tcp, port: 81}, {name: any, port: 82}]"
        ),
        "web",
    ),
    obj(
        "Service",
        "clusterIP: None, selector: {app: web}, ports: [{name: tls, port: 443}, {name: grpc, port: 70}]",
        "headless",
    ),
    obj("Service", "type: ExternalName, externalName: localhost, ports: [{port: 80}]", "alias"),
    obj("WorkloadEntry", "address: 10.1.0.1, labels: {app: web, version: v1}, serviceAccount: web, locality: a/b"),
    obj(
        "ServiceEntry",
        (
            "hosts: ['*.a.test', b.test], ports: [{number: 443, name: tls, protocol: TLS}, {number: 80, name: http, "
            "protocol: HTTP}]"
        ),
    ),
    obj(
        "ServiceEntry",
        (
            "hosts: [c.test, d.test], addresses: [10.2.0.0/16, 10.0.0.1], ports: [{number: 80, name: any}, {number: "
            "443, name: tcp, protocol: TCP}]"
        ),
        "ranges",
    ),
    obj(
        "DestinationRule",
        """host: web, trafficPolicy: {outlierDetection: {consecutiveGatewayErrors: 2, interval: 1m30s}, retryBudget: {percent: 10},
        connectionPool: {tcp: {tcpKeepalive: {time: 1h}, idleTimeout: 1m}, http: {h2UpgradePolicy: UPGRADE}}}, subsets: [
        {name: v1, labels: {version: v1}, trafficPolicy: {loadBalancer: {consistentHash: {maglev: {}, httpCookie: {name: a, ttl: 0s}}}}},
        {name: v2, trafficPolicy: {loadBalancer: {warmup: {duration: 1m}}, proxyProtocol: {version: V2}}},
        {name: v3, trafficPolicy: {loadBalancer: {consistentHash: {useSourceIp: true}}, tunnel: {targetHost: a, targetPort: 1}}}]""",  # noqa: E501
    ),
    obj(
        "DestinationRule",
        "host: '*.local', trafficPolicy: {tls: {mode: ISTIO_MUTUAL}, outlierDetection: {}}",
        "istio-system/all",
    ),
    obj(
        "VirtualService",
        f"""hosts: [web, b.test, none.test], gateways: [mesh, it], tls: [{{match: [{{sniHosts: [b.test]}}], {TO_WEB}}}],
        tcp: [{{route: [{{destination: {{host: web, subset: v3}}, weight: 1}}, {{destination: {{host: c.test}}, weight: 2}}]}}],
        http: [{{match: [{{headers: {{'@request.auth.claims.a': {{exact: b}}}}}}], retries: {{attempts: 1, retryRemoteLocalities: true}},
        fault: {{abort: {{grpcStatus: UNAVAILABLE}}}}, route: [{{destination: {{host: web, subset: v1}}}}]}}]""",  # noqa: E501
    ),
    obj(
        "Gateway",
        (
            "servers: [{hosts: ['*'], port: {number: 80, name: a, protocol: HTTP}}, {hosts: [b.test], port: {number: "
            "443, name: b, protocol: TLS}, tls: {mode: SIMPLE, credentialName: it, minProtocolVersion: TLSV1_3}}]"
        ),
    ),
    obj("Secret") | {"stringData": {"tls.crt": PAIR.chain, "tls.key": PAIR.key}},
    obj(
        "KubernetesGateway",
        (
            "gatewayClassName: istio, listeners: [{name: a, port: 443, protocol: HTTPS, tls: {certificateRefs: "
            "[{name: it}]}}, {name: b, port: 53, protocol: UDP}]"
        ),
    ),
    *(
        obj(kind, "parentRefs: [{name: it}], rules: [{backendRefs: [{name: web, port: 80}]}]")
        for kind in ("HTTPRoute", "UDPRoute")
    ),
    obj(
        "PeerAuthentication",
        (
            "selector: {matchLabels: {app: web}}, mtls: {mode: STRICT}, portLevelMtls: {'81': {mode: DISABLE}, '99': "
            "{mode: PERMISSIVE}}"
        ),
    ),
    obj("RequestAuthentication", "jwtRules: [{issuer: 'https://login.test', presence: REQUIRED}]"),
    obj(
        "AuthorizationPolicy",
        (
            "action: CUSTOM, provider: {name: judge}, rules: [{from: [{source: {remoteIpBlocks: [10.0.0.0/8]}}], to: "
            "[{operation: {notPorts: ['1'], methods: [GET]}}]}]"
        ),
    ),
    obj(
        "Telemetry",
        (
            "accessLogging: [{providers: [{name: envoy}, {name: logs}], filter: {expression: 'response.code >= "
            "400'}}], tracing: [{providers: [{name: traces}], customTags: {a: {header: {name: b}}}}], metrics: "
            "[{overrides: [{tagOverrides: {host: {value: request.host}}}]}]"
        ),
    ),
    settings(
        f"extensionProviders: [{{name: judge, envoyExtAuthzGrpc: &to {{service: {WEB}, port: 80}}}}, {{name: logs, "
        f"envoyOtelAls: *to}}, {{name: traces, opentelemetry: *to}}]"
    ),
    obj(
        "EnvoyFilter",
        (
            "configPatches: [{applyTo: CLUSTER, match: {cluster: {portNumber: 81}}, patch: {operation: MERGE, value: "
            "{connectTimeout: 3s}}}]"
        ),
    ),
]


def names(world, workload, type_url):
    return set(snapshot_for(world, workload, ())[type_url].resources)


def test_resources_have_istios_names():
    world, outbound = world_of(OBJECTS[0]), {f"outbound|{port}||{WEB}" for port in (80, 81, 82)}
    fixed = {"BlackHoleCluster", "PassthroughCluster", "InboundPassthroughCluster"}
    assert names(world, SIDECAR, CLUSTER) == {*outbound, *fixed, "inbound|8080||", "inbound|81||", "inbound|82||"}
    assert names(world, SIDECAR, ENDPOINTS) == outbound
    assert names(world, SIDECAR, LISTENER) == {
        "virtualInbound",
        "virtualOutbound",
        "0.0.0.0_80",
        "10.0.0.1_81",
        "10.0.0.1_82",
    }
    assert names(world, SIDECAR, ROUTES) == {"80", "82", f"{WEB}:82"}
    assert {f"{WEB}:80", "xds.istio.io/grpc/lds/inbound/0.0.0.0:8080"} <= names(world, PROXYLESS, LISTENER)


def test_only_sidecars_pass_the_clients_http_version_to_a_port_without_a_protocol():
    clusters = (
        snapshot_for(world_of(OBJECTS[0]), one, ())[CLUSTER].resources[f"outbound|82||{WEB}"]
        for one in (SIDECAR, GATEWAY)
    )
    assert ["use_downstream_protocol_config" in str(document_of(one)) for one in clusters] == [True, False]


def test_secrets_go_only_to_those_with_a_right_to_them():
    world, proved = world_of(*OBJECTS), replace(GATEWAY, is_authenticated=True)
    for stranger in (
        replace(GATEWAY, service_account="it-istio"),
        proved,
        replace(proved, namespace="else", may_read_secrets=True),
    ):
        assert names(world, stranger, SECRET) == set()
    assert names(world, replace(proved, service_account="it-istio"), SECRET) == {"kubernetes-gateway://default/it"}
    assert "kubernetes://it" in names(world, replace(proved, may_read_secrets=True), SECRET)


def test_after_any_changes_the_result_is_that_of_a_fresh_start():
    rng, world = random.Random(3), World()
    configs = list(configs_of([*OBJECTS, obj("Sidecar", "egress: [{hosts: [./b.test]}]")]))
    for turn in range(25):
        apply(world, rng.sample(configs, 3))
        withdraw(world, rng.choice(configs).key)
        follow_settings(world)
        fresh = world.copy()
        for workload in (SIDECAR, GATEWAY, PROXYLESS):
            assert snapshot_for(world, workload, ()) == snapshot_for(fresh, workload, ())
        assert list(analyze(world)) == list(analyze(fresh))
        if turn % 3 == 0:
            world.collect()


@needs_envoy[0]
@pytest.mark.parametrize("workload", [SIDECAR, replace(SIDECAR, captures=False), GATEWAY])
def test_envoy_validates_what_is_generated(workload, tmp_path):
    served = {
        url: {name: document_of(one) for name, one in found.resources.items()}
        for url, found in snapshot_for(world_of(*OBJECTS), workload, ()).items()
    }
    for _, name, config in list(walk(served[LISTENER])):
        if name == "typed_config" and "rds" in config:
            config["route_config"] = served[ROUTES][config.pop("rds")["route_config_name"]]
    document = bootstrap({"id": "it", "cluster": "it"}, "127.0.0.1:1", address("127.0.0.1", 0))
    # Envoy crashes if a static cluster asks ADS for a secret, so secrets become static too
    served = json.loads(
        json.dumps(served), object_hook=lambda one: {key: one[key] for key in one.keys() - {"sds_config"}}
    )
    secrets = [
        certificate_secret(name, *PAIR) for name in ("default", "kubernetes://it", "kubernetes-gateway://default/it")
    ]
    document["static_resources"]["secrets"] = [*map(document_of, (*secrets, authority_secret("ROOTCA", PAIR.chain)))]
    document["static_resources"]["clusters"] += served[CLUSTER].values()
    document["static_resources"]["listeners"] = list(served[LISTENER].values())
    (tmp_path / "envoy.json").write_text(json.dumps(document))
    done = subprocess.run(
        [ENVOY, "--mode", "validate", "-l", "error", "-c", tmp_path / "envoy.json"],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr[-800:]


def test_a_plan_names_the_proxies_that_change_and_shows_no_key():
    world, proxies = world_of(*OBJECTS), {SIDECAR: ["web"], replace(GATEWAY, may_read_secrets=True): ["edge"]}
    found = plan(world, proxies, (), list(configs_of([obj("Secret")])), delete=True)
    assert ("remove", "kubernetes://it") in [(one.action, one.name) for one in found.changes]
    assert {name for one in found.changes for name in one.proxies} == {"edge"}
    assert "PRIVATE KEY" not in repr(found)
    assert world.peek("Secret", "default", "it")


def sample(rng, schema, name=""):
    """A value that the schema's types allow, with words that refer to the other objects now and then."""
    if "enum" in schema:
        return rng.choice(schema["enum"])
    if "properties" in schema:
        fields = schema["properties"]
        return {
            key: sample(rng, fields[key], key)
            for key in fields
            if key in schema.get("required", ()) or rng.random() < min(0.7, 2.5 / len(fields))
        }
    if "additionalProperties" in schema:
        return {rng.choice(["app", "80"]): sample(rng, schema["additionalProperties"])}
    if "items" in schema:
        return [sample(rng, schema["items"], name) for _ in range(rng.choice([0, 1, 1, 1, 2]))]
    texts = {
        "protocol": ["HTTP", "HTTPS", "TLS", "TCP"],
        "kind": ["Service", "Gateway"],
        "gatewayClassName": ["istio"],
        "name": ["it", "web"],
    }
    words = (
        ["1s"]
        if "duration(" in str(schema)
        else texts.get(name, ["web", "web", "it", "./*", "*", "", "10.0.0.1", "/a"])
    )
    return rng.choice(
        {"string": words, "boolean": [True, False], "object": [{}, {"name": "a"}]}.get(
            schema.get("type"), [0, 1, 80, 443]
        )
    )


def test_no_object_that_is_admitted_breaks_generation_or_analysis():
    rng, world, admitted = random.Random(5), world_of(OBJECTS[0], OBJECTS[3], OBJECTS[11]), 0
    for kind, definition in list(definitions().items()) * scaled(15):
        schema = definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]
        (config,) = configs_of([obj(kind, name="random") | {"spec": sample(rng, schema)}])
        if not apply(world, [config]):
            admitted += 1
            assert all(names(world, one, CLUSTER) is not None for one in (SIDECAR, GATEWAY, PROXYLESS))
            assert all(finding.message for _, finding in analyze(world))
        withdraw(world, config.key)
    assert admitted > 50
