"""Configuration analysis across objects: missing, shadowed and ineffective ones, with ``istioctl analyze`` codes."""

from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

import orjson

from sextant.foundation.errors import SextantError
from sextant.foundation.jsonio import JSONMapping
from sextant.mesh.gatewayapi.status import status_of
from sextant.mesh.generate.config_generator import filtered
from sextant.mesh.generate.envoyfilters import is_addition
from sextant.mesh.generate.gateways import admitted_hosts
from sextant.mesh.generate.secrets import credential_names
from sextant.mesh.generate.stats import peer_label
from sextant.mesh.generate.virtual_service_routes import delegated_matches, qualified
from sextant.mesh.inject.pods import is_wanted
from sextant.mesh.model.config import Config, walk
from sextant.mesh.model.credentials import ca_bundle, key_pair
from sextant.mesh.model.graph import derived
from sextant.mesh.model.hosts import covers, split_scoped
from sextant.mesh.model.kinds import CUSTOM_KINDS, GATEWAY_KINDS, KUBERNETES_GATEWAY
from sextant.mesh.model.push_context import World
from sextant.mesh.model.service_registry import canonical_host, declared_by, services_in, services_named
from sextant.mesh.model.services import Protocol, istio_port
from sextant.mesh.model.settings import CIPHER_SUITE, PROVIDER_TYPES
from sextant.mesh.model.sidecar_scope import (
    MESH_GATEWAY,
    delegate_of,
    destination_rule,
    gateway_names,
    hosts_of,
    subsets_of,
)
from sextant.mesh.model.workloads import Workload, pod_workload
from sextant.mesh.validation.schemas import fields_of, unknown_fields
from sextant.mesh.xds.resources import CLUSTER, LISTENER, ROUTES

LEVELS: Final = ("Info", "Warning", "Error")
CODES: Final = {
    "ReferencedResourceNotFound": ("IST0101", "Error"),
    "PodMissingProxy": ("IST0103", "Warning"),
    "SchemaValidationError": ("IST0106", "Error"),
    "ConflictingMeshGatewayVirtualServiceHosts": ("IST0109", "Error"),
    "ConflictingSidecarWorkloadSelectors": ("IST0110", "Error"),
    "MultipleSidecarsWithoutWorkloadSelectors": ("IST0111", "Error"),
    "VirtualServiceDestinationPortSelectorRequired": ("IST0112", "Error"),
    "NoMatchingWorkloadsFound": ("IST0127", "Warning"),
    "VirtualServiceUnreachableRule": ("IST0130", "Warning"),
    "VirtualServiceHostNotFoundInGateway": ("IST0132", "Warning"),
    "SchemaWarning": ("IST0133", "Warning"),
    "ServiceEntryAddressesRequired": ("IST0134", "Warning"),
    "ConflictingGateways": ("IST0145", "Error"),
    "InvalidGatewayCredential": ("IST0161", "Error"),
    "IneffectivePolicy": ("IST0167", "Warning"),
    "NegativeConditionStatus": ("IST0171", "Warning"),
    "UnknownDestinationRuleHost": ("IST0174", "Warning"),
}
_WITHOUT_EFFECT: Final = {
    "DestinationRule": (
        "http2KeepAlive",
        "backendUtilization",
        "zoneAwareLbSetting",
        "failurePercentageThreshold",
        "outlierDetectionHttpErrorCodes",
        "budgetInterval",
    ),
    "EnvoyFilter": ("proxy", "waypoint", "filterClass", "transportSocket"),
    "Gateway": ("defaultEndpoint", "insecureSkipVerify"),
    "ProxyConfig": ("image",),
    "RequestAuthentication": ("timeout",),
    "ServiceEntry": ("network",),
    "Sidecar": ("http2KeepAlive", "insecureSkipVerify"),
    "Telemetry": ("reportingInterval", "disableContextPropagation", "enableIstioTags", "useRequestIdForTraceSampling"),
    "VirtualService": ("sourceSubnet",),
    "WorkloadEntry": ("network",),
}


class Finding(NamedTuple):
    """An analysis message. ``name`` is a key of ``CODES``."""

    name: str
    message: str

    @property
    def code(self) -> str:
        return CODES[self.name][0]

    @property
    def level(self) -> str:
        return CODES[self.name][1]

    def line(self, config: Config) -> str:
        return f"{self.level} [{self.code}] ({config.origin}) {self.message}"


def analyze(world: World) -> Iterator[tuple[Config, Finding]]:
    for config, reasons in world.rejected.values():
        yield from (
            (config, Finding("SchemaValidationError", f"Schema validation error: {reason}")) for reason in reasons
        )
    for kind in CUSTOM_KINDS:
        yield from (
            (config, finding)
            for config in world.all(kind)
            if config.key not in world.rejected
            for finding in findings(world, config)
        )
    for pod in world.all("Pod"):
        namespace = world.get("Namespace", "", pod.namespace)
        if not pod.spec["hasProxy"] and is_wanted(pod.labels, pod.annotations, namespace.labels if namespace else {}):
            yield (
                pod,
                Finding("PodMissingProxy", "The pod is missing the Istio proxy. Restart or redeploy the workload."),
            )


@derived
def findings(world: World, config: Config) -> Sequence[Finding]:
    idle = [
        path
        for path, name, value in fields_of(config)
        if name in _WITHOUT_EFFECT.get(config.kind, ())
        or (name == "cipherSuites" and not CIPHER_SUITE.fullmatch(value))
    ]
    found = [Finding("SchemaWarning", f"{path} is not supported and has no effect") for path in idle]
    found += [Finding("SchemaValidationError", reason) for reason in unknown_fields(config)]
    for analyzer in (_conditions,) if config.kind in GATEWAY_KINDS else _ANALYZERS.get(config.kind, ()):
        found += analyzer(world, config)
    return list(dict.fromkeys(found))


def _missing(what: str, name: str) -> Finding:
    return Finding("ReferencedResourceNotFound", f'Referenced {what} not found: "{name}"')


def _conditions(world: World, config: Config) -> Iterator[Finding]:
    for _, name, conditions in walk(status_of(world, config, "")):
        for condition in conditions if name == "conditions" else ():
            if condition["status"] == "False" and condition["type"] in ("Accepted", "ResolvedRefs"):
                yield Finding(
                    "NegativeConditionStatus",
                    f"{condition['type']} is False ({condition['reason']}): {condition['message']}",
                )


def _destinations(world: World, config: Config) -> Iterator[Finding]:
    for _, name, to in fields_of(config):
        if name in ("destination", "mirror"):
            yield from _destination(world, config.namespace, to)


def _destination(world: World, namespace: str, to: JSONMapping) -> Iterator[Finding]:
    services = services_named(world, canonical_host(world, world.hostname(to["host"], namespace), namespace), namespace)
    ports, port = (
        sorted({port.number for service in services for port in service.ports}),
        to.get("port", {}).get("number"),
    )
    if not services:
        yield _missing("host", to["host"])
    elif port and port not in ports:
        yield _missing("host:port", f"{to['host']}:{port}")
    elif not port and len(ports) > 1:
        yield Finding(
            "VirtualServiceDestinationPortSelectorRequired",
            f'The service "{to["host"]}" exposes multiple ports {ports}. Specify a port in the destination.',
        )
    if services and to.get("subset", "") not in subsets_of(
        destination_rule(world, Workload(namespace=namespace), services[0])
    ):
        yield _missing("host+subset in destinationrule", f"{to['host']}+{to['subset']}")


def _rules(world: World, config: Config) -> Iterator[Finding]:
    seen: set[bytes] = set()
    for index, rule in enumerate(config.spec.get("http", ())):
        unnamed = (
            {key: value for key, value in request_match.items() if key != "name"}
            for request_match in rule.get("match") or [{}]
        )
        matches = {orjson.dumps(request_match, option=orjson.OPT_SORT_KEYS) for request_match in unnamed}
        if matches <= seen or not seen.isdisjoint((b"{}", b'{"uri":{"prefix":"/"}}', b'{"uri":{"regex":".*"}}')):
            yield Finding(
                "VirtualServiceUnreachableRule",
                f"VirtualService rule #{index} not used (earlier rules take all its requests).",
            )
        if "delegate" not in rule:
            seen |= matches
        elif (delegate := delegate_of(world, config, rule)) is None:
            yield _missing(
                "delegate (exported, without hosts, and within the size limit)", rule["delegate"].get("name", "")
            )
        elif not all(
            delegated_matches(qualified(rule, config), qualified(inner, delegate)) for inner in delegate.spec["http"]
        ):
            yield Finding(
                "VirtualServiceUnreachableRule", f"A rule of {delegate.origin} lies outside the match of rule #{index}."
            )


def _bindings(world: World, config: Config) -> Iterator[Finding]:
    hosts = hosts_of(world, config)
    for name in gateway_names(config.spec, config.namespace) or [MESH_GATEWAY]:
        if name == MESH_GATEWAY:
            yield from (finding for host in hosts for finding in _rivals(world, config, host))
        elif (gateway := world.get("Gateway", *name.split("/", 1))) is None:
            yield _missing("gateway", name.removeprefix(f"{config.namespace}/"))
        elif lost := [
            host
            for host in hosts
            if not any(admitted_hosts(gateway, server, config.namespace, [host]) for server in gateway.spec["servers"])
        ]:
            yield Finding(
                "VirtualServiceHostNotFoundInGateway", f"one or more host {lost} not found in Gateway {name}."
            )


def _rivals(world: World, config: Config, host: str) -> Iterator[Finding]:
    names = [
        f"{virtual_service.namespace}/{virtual_service.name}"
        for virtual_service in world.all("VirtualService", f"host:{host}")
        if MESH_GATEWAY in (virtual_service.spec.get("gateways") or [MESH_GATEWAY])
        and world.is_visible(virtual_service, config.namespace)
    ]
    if len(names) > 1:
        text = (
            f"The VirtualServices {','.join(names)} associated with mesh gateway define the same host {host}. Only "
            f"one is used: merge them."
        )
        yield Finding("ConflictingMeshGatewayVirtualServiceHosts", text)


def _destination_rule(world: World, config: Config) -> Iterator[Finding]:
    host = world.hostname(config.spec["host"], config.namespace)
    if not any(covers(host, service.hostname) for service in services_in(world, "" if "*" in host else f"host:{host}")):
        yield Finding("UnknownDestinationRuleHost", f'The host "{config.spec["host"]}" matches no service.')

    def parts(rule: Config) -> set[str]:
        return {f"subset {subset['name']}" for subset in rule.spec.get("subsets", ())} | (
            rule.spec.keys() & {"trafficPolicy"}
        )

    for older in _older(world, config, f"host:{host}"):
        if shared := parts(config) & parts(older):
            yield Finding(
                "IneffectivePolicy",
                f"{older.origin} is older and defines {', '.join(sorted(shared))} for the same host.",
            )


def _older(world: World, config: Config, index: str) -> list[Config]:
    """Return the older objects of the same kind with the same namespace, selector and target references."""
    aim = config.namespace, config.selector, config.targets
    return [
        other
        for other in world.all(config.kind, index)
        if other.seniority < config.seniority and (other.namespace, other.selector, other.targets) == aim
    ]


def _overlapping(world: World, config: Config) -> list[Config]:
    """Return the older objects of the same kind whose selector matches a pod that this object also selects."""
    older = [
        other
        for other in world.all(config.kind, config.namespace)
        if other.selector and other.seniority < config.seniority
    ]
    pods = (
        [pod for pod in world.all("Pod", config.namespace) if config.selects(pod.labels)]
        if older and config.selector
        else []
    )
    return [config for config in older if any(config.selects(pod.labels) for pod in pods)]


def _shadowing(world: World, config: Config) -> Iterator[Finding]:
    if (
        config.selector
        and config.namespace == world.settings.root_namespace
        and any(pod.namespace != config.namespace for pod in _selected(world, config))
    ):
        yield Finding("IneffectivePolicy", "With a selector this does not reach the workloads of other namespaces.")
    of_sidecars = (
        "ConflictingSidecarWorkloadSelectors" if config.selector else "MultipleSidecarsWithoutWorkloadSelectors"
    )
    for older in (_older(world, config, config.namespace) or _overlapping(world, config))[:1]:
        yield Finding(
            of_sidecars if config.kind == "Sidecar" else "IneffectivePolicy",
            f"{older.origin} is older and selects the same workloads, so this has no effect on them.",
        )


def _selected(world: World, config: Config) -> list[Config]:
    is_global = config.kind == "Gateway" or config.namespace == world.settings.root_namespace
    return [pod for pod in world.all("Pod", "" if is_global else config.namespace) if config.selects(pod.labels)]


def _selection(world: World, config: Config) -> Iterator[Finding]:
    if config.selector and world.all("Pod") and not _selected(world, config):
        labels = ",".join(f"{key}={value}" for key, value in config.selector.items())
        yield Finding(
            "NoMatchingWorkloadsFound", f"No matching workloads for this resource with the following labels: {labels}"
        )
    for target in config.targets:
        if target["kind"] not in ("Gateway", "GatewayClass"):
            yield Finding(
                "IneffectivePolicy", f"A target of the kind {target['kind']} needs a waypoint, which is not supported."
            )


def _targets(world: World, config: Config) -> Iterator[Finding]:
    for target in config.targets:
        if target["kind"] == "Gateway" and world.get(KUBERNETES_GATEWAY, config.namespace, target["name"]) is None:
            yield _missing("Gateway of the Gateway API", target["name"])


def _peer_attributes(_world: World, config: Config) -> Iterator[Finding]:
    for path, name, value in walk(config.spec.get("metrics", []), "spec.metrics"):
        if name == "value" and isinstance(value, str) and peer_label(value) == "":
            yield Finding(
                "SchemaWarning",
                f"{path} is not supported and gives 'unknown': a peer's attribute must be the whole expression, and "
                "one of workload, namespace, service, revision, app, version and cluster",
            )


def _providers(world: World, config: Config) -> Iterator[Finding]:
    for _, name, value in fields_of(config):
        if name in ("provider", "providers") and world.settings.provider(value.get("name", "")).keys().isdisjoint(
            PROVIDER_TYPES
        ):
            yield _missing("extension provider of a supported type", value.get("name", ""))


def _gateway(world: World, config: Config) -> Iterator[Finding]:
    for index, tls in enumerate(server.get("tls", {}) for server in config.spec["servers"]):
        if tls.get("mode", "PASSTHROUGH") == "PASSTHROUGH" and tls.keys() & {"credentialName", "serverCertificate"}:
            yield Finding(
                "SchemaWarning", f"spec.servers[{index}].tls: the mode PASSTHROUGH, the default, uses no certificates"
            )
    for namespace in sorted({pod.namespace for pod in _selected(world, config)}):
        for name in credential_names(config):
            if world.get("Secret", namespace, name) is None:
                yield _missing("credentialName", name)
            elif not (key_pair(world, namespace, name) or ca_bundle(world, "Secret", namespace, name)):
                yield Finding("InvalidGatewayCredential", f"Secret {namespace}/{name} has no certificate with its key.")


def _server_conflicts(world: World, config: Config) -> Iterator[Finding]:
    """Yield conflicts between Gateway servers. They can share a port if all are HTTP, or all TLS for distinct hosts."""
    firsts: dict[tuple[int, str], tuple[Config, Protocol]] = {}
    names: dict[tuple[tuple[int, str], str], Config] = {}
    older = (
        other
        for other in world.all("Gateway")
        if (other.selects(config.selector) or config.selects(other.selector)) and other.seniority < config.seniority
    )
    for gateway, server in ((other, server) for other in (*older, config) for server in other.spec["servers"]):
        port = istio_port(server["port"])
        socket, protocol = (
            (port.number, server.get("bind", "")),
            Protocol.HTTP if port.protocol.may_be_http else port.protocol,
        )
        claims = [(socket, split_scoped(text, "")[1]) for text in server["hosts"] if protocol is Protocol.TLS]
        rivals = [names[claim] for claim in claims if claim in names]
        if socket in firsts and (firsts[socket][1] is not protocol or protocol is Protocol.TCP):
            rivals.append(firsts[socket][0])
        if rivals and gateway is config:
            hosts = ",".join(server["hosts"])
            yield Finding(
                "ConflictingGateways", f"Conflict with {rivals[0].origin} on port {port.number}, hosts {hosts}."
            )
        firsts.setdefault(socket, (gateway, protocol))
        names |= {claim: gateway for claim in claims if claim not in names}


def _service_entry(world: World, config: Config) -> Iterator[Finding]:
    for service in declared_by(world, config):
        for own in world.all("Service", f"host:{service.hostname}"):
            if declared_by(world, own)[0].is_visible(config.namespace):
                yield Finding("IneffectivePolicy", f"{own.origin} has the host {service.hostname} and goes first.")
        if not service.addresses and any(port.protocol in (Protocol.TCP, Protocol.AUTO) for port in service.ports):
            yield Finding(
                "ServiceEntryAddressesRequired", "Without addresses this takes every TCP connection to its ports."
            )


def _envoy_filter(world: World, config: Config) -> Iterator[Finding]:
    proxies = {pod_workload(world, pod) for pod in _selected(world, config) if pod.spec["hasProxy"]}
    try:
        used = {
            pair
            for proxy in proxies
            for type_url in (CLUSTER, LISTENER, ROUTES)
            for pair in filtered(world, proxy, type_url)[1]
        }
    except SextantError as error:
        yield Finding("IneffectivePolicy", f"The configuration of a selected proxy cannot be made: {error}")
        return
    for index, patch in enumerate(config.spec.get("configPatches", ()) if proxies else ()):
        if (config, index) not in used and not is_addition(patch):
            yield Finding("IneffectivePolicy", f"spec.configPatches[{index}] matches nothing in any proxy.")


_ANALYZERS: Final[dict[str, Sequence[Callable[[World, Config], Iterator[Finding]]]]] = {
    "VirtualService": (_destinations, _rules, _bindings),
    "DestinationRule": (_destination_rule, _selection),
    "Gateway": (_selection, _gateway, _server_conflicts),
    "ServiceEntry": (_service_entry,),
    "EnvoyFilter": (_selection, _envoy_filter),
    "AuthorizationPolicy": (_selection, _providers, _targets),
    "RequestAuthentication": (_selection, _targets),
    "Telemetry": (_peer_attributes, _selection, _shadowing, _providers),
    **dict.fromkeys(("Sidecar", "PeerAuthentication", "ProxyConfig"), (_selection, _shadowing)),
}
