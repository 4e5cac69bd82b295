"""Each of the analyzers' messages, and that sound configuration gets none."""

import re

import pytest

from sextant._systems.mesh.kubernetes.status import wanted_status
from sextant._systems.mesh.validation.analyzers import analyze
from tests.support.meshes import obj, settings, world_of

WEB = obj("Service", "selector: {app: web}, ports: [{name: http, port: 80}, {name: https, port: 443}]", "web")
POD = obj("Pod", "containers: [{name: istio-proxy}]", "web", labels={"app": "web", "version": "v1"})
TO_WEB = "route: [{destination: {host: web, port: {number: 80}}}]"
SELECTOR = "selector: {matchLabels: {app: web}}"
HTTPS = "port: {number: 443, name: a, protocol: HTTPS}, tls: {mode: SIMPLE, serverCertificate: a, privateKey: a}"
CLAIM = "match: [{headers: {'@request.auth.claims.sub': {exact: a}}}]"
SUBSETS = obj("DestinationRule", "host: web, subsets: [{name: v1, labels: {version: v1}}]")


def found(*documents):
    return sorted(f"{finding.code} {config.name}" for config, finding in analyze(world_of(WEB, POD, *documents)))


def gateway(server="port: {number: 80, name: a, protocol: HTTP}", name="it", host="a.test", app="web"):
    return obj("Gateway", f"selector: {{app: {app}}}, servers: [{{hosts: [{host}], {server}}}]", name)


def virtual(*rules, more="hosts: [web]", name="it", section="http"):
    return obj("VirtualService", f"{more}, {section}: [{', '.join(f'{{{rule}}}' for rule in rules)}]", name)


def at_gateway(rule, name="it"):
    return virtual(rule, more=f"hosts: [a.test], gateways: [{name}]", name="outer")


def entry(protocol, name, more=""):
    return obj("ServiceEntry", f"hosts: [a.test], ports: [{{number: 1, name: a, protocol: {protocol}}}], {more}", name)


def patches(*changes, more=""):
    texts = (f"{{applyTo: {level}, match: {{{match}}}, patch: {{{change}}}}}" for level, match, change in changes)
    return obj("EnvoyFilter", f"configPatches: [{', '.join(texts)}], {more}")


def namespace(name, **labels):
    return obj("Namespace", name=name, labels=labels)


def pod(spec="containers: [{name: app}]", **meta):
    return obj("Pod", spec, **meta)


INSERTION = "operation: INSERT_BEFORE, value: {name: a}"
CASES = {
    "IST0002 it": [virtual(f"fault: {{delay: {{fixedDelay: 1s, percent: 5}}}}, {TO_WEB}")],
    "IST0101 a, IST0101 b, IST0101 c": [
        gateway(name="a", app="none"),
        obj("Sidecar", "workloadSelector: {labels: {app: none}}", "b"),
        obj("AuthorizationPolicy", "rules: [{from: [{source: {namespaces: ['def*', none]}}]}]", "c"),
        namespace("default", **{"istio-injection": "disabled"}),
    ],
    "IST0101 it": [
        obj("Service", "ports: [{name: http, port: 80}]", "own", annotations={"networking.istio.io/exportTo": "."}),
        virtual("route: [{destination: {host: own}}]", more="hosts: [web], exportTo: [shop]"),
    ],
    "IST0102 shop": [namespace("shop"), namespace("kube-system"), namespace("istio-system")],
    "IST0103 it": [
        pod(),
        pod("hostNetwork: true", name="host"),
        namespace("default", **{"istio-injection": "enabled"}),
    ],
    "IST0107 it, IST0108 it, IST0125 it, IST0135 it": [
        pod(
            annotations={
                "networking.istio.io/exportTo": ".",
                "sidecar.istio.io/proxyMemroy": "1Gi",
                "traffic.sidecar.istio.io/excludeInboundPorts": "http",
                "sidecar.istio.io/inject": "false",
                "notistio.io/other": "",
            }
        )
    ],
    "IST0109 a, IST0109 b": [
        virtual(TO_WEB, more="hosts: [web], exportTo: ['.']", name="a"),
        virtual(TO_WEB, name="b"),
    ],
    "IST0110 a, IST0110 b": [
        obj("Sidecar", f"workloadSelector: {{labels: {{{label}}}}}", name)
        for name, label in (("a", "app: web"), ("b", "version: v1"))
    ],
    "IST0118 it, IST0150 alias": [
        obj("Service", "ports: [{port: 80}, {port: 81, appProtocol: http}]"),
        obj("Service", "type: ExternalName, externalName: a.test, ports: [{name: tcp, port: 1}]", "alias"),
    ],
    "IST0123 shop": [namespace("shop", **{"istio-injection": "enabled", "istio.io/rev": "default"})],
    "IST0127 it": [pod(name="shop/plain"), obj("AuthorizationPolicy", name="shop/it")],
    "IST0128 it, IST0129 it": [
        obj(
            "DestinationRule",
            "host: web, trafficPolicy: {tls: {mode: SIMPLE}, "
            "portLevelSettings: [{port: {number: 80}, tls: {mode: MUTUAL, credentialName: a}}]}",
        )
    ],
    "IST0130 it, IST0131 it": [virtual(*(f"match: [{{uri: {{prefix: {path}}}}}], {TO_WEB}" for path in ("/a", "/ab")))],
    "IST0131 it": [virtual(f"match: [{{port: 80}}, {{port: 80, name: again}}], {TO_WEB}")],
    "IST0138 a, IST0138 b": [gateway(HTTPS, "a"), gateway(HTTPS, "b", "b.test")],
    "IST0140 outer": [
        gateway(),
        at_gateway(TO_WEB),
        SUBSETS,
        virtual("route: [{destination: {host: web, subset: v1, port: {number: 80}}}]"),
    ],
    "IST0144 it": [pod("securityContext: {runAsUser: 1337}, containers: [{name: app}]")],
    "IST0145 a, IST0145 b": [gateway(name="a"), gateway("port: {number: 80, name: a, protocol: TCP}", "b", "b.test")],
    "IST0147 it": [pod("containers: [{name: istio-proxy, image: auto}]")],
    "IST0149 outer": [gateway(), at_gateway(f"{CLAIM}, {TO_WEB}")],
    "IST0151 it, IST0155 it": [
        patches(("HTTP_FILTER", "proxy: {proxyVersion: '^1'}", INSERTION), ("HTTP_FILTER", "", INSERTION))
    ],
    "IST0152 it, IST0153 it, IST0154 it": [
        patches(
            ("CLUSTER", "cluster: {name: BlackHoleCluster}", "operation: REPLACE, value: {name: a}"),
            ("HTTP_ROUTE", "", "operation: ADD, value: {name: a}"),
            ("HTTP_ROUTE", "", "operation: REMOVE"),
        )
    ],
    "IST0159 a, IST0159 b": [obj("Telemetry", SELECTOR, name) for name in "ab"],
    "IST0160 a, IST0160 b": [obj("Telemetry", name=name) for name in "ab"],
    "IST0162 it": [gateway("port: {number: 81, name: a, protocol: HTTP}")],
    "IST0165 outer": [at_gateway(TO_WEB, "a-istio-autogenerated-k8s-gateway-http")],
    "IST0167 alias, IST0167 it, IST0167 it, IST0167 it": [
        settings("outboundTrafficPolicy: {mode: REGISTRY_ONLY}"),
        obj("Service", "type: ExternalName, externalName: a.test", "alias"),
        virtual(TO_WEB, section="tcp"),
        patches(("HTTP_FILTER", "proxy: {metadata: {A: b}}", INSERTION), more="priority: 1"),
        obj("Sidecar", f"ingress: [{{{HTTPS}}}]"),
    ],
    "IST0171 it": [obj("HTTPRoute", "parentRefs: [{group: '', kind: Service, name: web, port: 81}]")],
    "IST0173 it": [obj("DestinationRule", "host: web, subsets: [{name: v2, labels: {version: v2}}]")],
    "IST0177 a, IST0177 b": [entry("HTTP", "a"), entry("TLS", "b")],
}


@pytest.mark.parametrize("expected", CASES)
def test_a_message(expected):
    assert found(*CASES[expected]) == re.split(", ", expected)


def test_sound_configuration_gets_no_message():
    paths = (f"match: [{{uri: {{prefix: {path}}}}}], {TO_WEB}" for path in ("/ab", "/a", "/A"))
    assert not found(
        gateway(),
        gateway(name="other", host="b.test"),
        at_gateway(f"{CLAIM}, {TO_WEB}"),
        obj("RequestAuthentication", SELECTOR),
        virtual(*paths, TO_WEB),
        SUBSETS,
        entry("HTTP", "a", "exportTo: ['.']"),
        entry("TLS", "shop/b", "exportTo: ['.']"),
        patches(("HTTP_FILTER", "proxy: {metadata: {NAMESPACE: default}}", INSERTION), more="priority: 1"),
        obj("AuthorizationPolicy"),
    )


def test_a_tcp_entry_needs_addresses_unless_the_dns_proxy_gives_it_one():
    resolved = entry("TCP", "it", "resolution: DNS")
    assert found(resolved) == ["IST0134 it"]
    assert not found(resolved, settings("defaultConfig: {proxyMetadata: {ISTIO_META_DNS_CAPTURE: 'true'}}"))


def test_scrape_targets_are_a_known_annotation_of_pods():
    assert not found(pod(annotations={"prometheus.istio.io/scrape-targets": "8080:/metrics,9100"}))


def test_an_annotation_suppresses_messages():
    meta = {"galley.istio.io/analyze-suppress": "IST0102,IST0118"}
    assert not found(obj("Service", "ports: [{port: 80}]", annotations=meta))


def test_information_is_in_the_status_but_is_no_failed_condition():
    world = world_of(WEB, *CASES["IST0131 it"])
    status = wanted_status(world, world.all("VirtualService")[0], {}, "", "now")
    assert (status.get("conditions", []), status["validationMessages"][0]["level"]) == ([], "INFO")


def test_a_lightstep_provider_is_deprecated_and_unsupported():
    providers = settings("extensionProviders: [{name: old, lightstep: {service: a.test, port: 1}}]")
    assert found(providers, obj("Telemetry", "tracing: [{providers: [{name: old}]}]")) == ["IST0002 it", "IST0101 it"]
