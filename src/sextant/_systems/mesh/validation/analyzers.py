"""Configuration analysis across objects: missing, shadowed and ineffective ones, with ``istioctl analyze`` codes."""

from collections.abc import Callable, Iterator, Sequence
from fnmatch import fnmatchcase
from typing import Final

from sextant._systems.mesh.gatewayapi.status import status_of
from sextant._systems.mesh.generate.authz import conflicting_providers
from sextant._systems.mesh.generate.stats import peer_label
from sextant._systems.mesh.model.config import Config, walk
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.kinds import CUSTOM_KINDS, GATEWAY_KINDS
from sextant._systems.mesh.model.policies import mtls_mode
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.settings import PROVIDER_TYPES
from sextant._systems.mesh.model.wasm_modules import FETCHER, module_of
from sextant._systems.mesh.model.workloads import GATEWAY_NAME, Workload
from sextant._systems.mesh.validation import (
    gateway_analyzers,
    patch_analyzers,
    route_analyzers,
    service_analyzers,
    workload_analyzers,
)
from sextant._systems.mesh.validation.messages import CODES, LEVELS, Finding, missing
from sextant._systems.mesh.validation.schemas import fields_of, unknown_fields
from sextant._systems.mesh.validation.selector_analyzers import selected, selection, shadowing, targets
from sextant._systems.mesh.validation.unsupported import warnings

__all__ = ["CODES", "LEVELS", "Finding", "analyze", "findings"]

_SUPPRESS: Final = "galley.istio.io/analyze-suppress"
_DEPRECATED: Final = {
    ("Sidecar", "egressProxy"): "route through an egress gateway",
    ("VirtualService", "percent"): "use percentage",
    ("VirtualService", "mirrorPercent"): "use mirrorPercentage",
}


def analyze(world: World) -> Iterator[tuple[Config, Finding]]:
    for config, reasons in world.rejected.values():
        yield from (
            (config, Finding("SchemaValidationError", f"Schema validation error: {reason}")) for reason in reasons
        )
    for kind in (*CUSTOM_KINDS, "Namespace", "Service", "Pod"):
        for config in world.all(kind):
            is_ignored = kind == "Service" and workload_analyzers.is_system(world, config.namespace)
            if config.key not in world.rejected and not is_ignored:
                yield from ((config, finding) for finding in findings(world, config))


@derived
def findings(world: World, config: Config) -> Sequence[Finding]:
    """Return the findings about a valid object, except those whose codes its annotation suppresses."""
    found = list(_fields(config)) if config.kind in CUSTOM_KINDS else []
    for analyzer in (_conditions,) if config.kind in GATEWAY_KINDS else _ANALYZERS.get(config.kind, ()):
        found += analyzer(world, config)
    suppressed = config.annotations.get(_SUPPRESS, "").replace(",", " ").split()
    return [finding for finding in dict.fromkeys(found) if finding.code not in suppressed and "*" not in suppressed]


def _fields(config: Config) -> Iterator[Finding]:
    yield from (Finding("SchemaWarning", warning) for warning in warnings(config))
    yield from (Finding("SchemaValidationError", reason) for reason in unknown_fields(config))
    for path, name, _ in fields_of(config):
        if advice := _DEPRECATED.get((config.kind, name)):
            yield Finding("Deprecated", f"{path} is deprecated; {advice}.")


def _conditions(world: World, config: Config) -> Iterator[Finding]:
    for _, name, conditions in walk(status_of(world, config, "")):
        for condition in conditions if name == "conditions" else ():
            if condition["status"] == "False" and condition["type"] in ("Accepted", "ResolvedRefs"):
                yield Finding(
                    "NegativeConditionStatus",
                    f"{condition['type']} is False ({condition['reason']}): {condition['message']}",
                )


def _source_namespaces(world: World, config: Config) -> Iterator[Finding]:
    patterns = [value for _, name, value in fields_of(config) if name in ("namespaces", "notNamespaces")]
    names = [namespace.name for namespace in world.all("Namespace")] if patterns else []
    for pattern in patterns if names else ():
        if not any(fnmatchcase(name, pattern) for name in names):
            yield missing("namespace", pattern)


def _ingress_tls(world: World, config: Config) -> Iterator[Finding]:
    """Report a Sidecar's TLS settings for a port on which mutual TLS is not disabled, where they are not used."""
    workload = Workload(namespace=config.namespace, label_items=frozenset(config.selector.items()))
    workloads = [replicas.workload for replicas in selected(world, config)] if config.spec.get("ingress") else []
    for index, ingress in enumerate(config.spec.get("ingress", ())):
        port = ingress["port"]["number"]
        if "tls" in ingress and any(mtls_mode(world, one, port) != "DISABLE" for one in workloads or [workload]):
            message = f"spec.ingress[{index}].tls needs a PeerAuthentication with the mode DISABLE for port {port}."
            yield Finding("IneffectivePolicy", message)


def _wasm_module(world: World, config: Config) -> Iterator[Finding]:
    if world.get(*FETCHER.key) and (module := module_of(world, config)) and module.error:
        effect = "is skipped" if config.spec.get("failStrategy") == "FAIL_OPEN" else "denies what it matches"
        yield Finding(
            "ReferencedResourceNotFound", f"The plugin {effect}, as its module cannot be used: {module.error}"
        )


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
            yield missing("extension provider of a supported type", value.get("name", ""))
            if "lightstep" in world.settings.provider(value.get("name", "")):
                yield Finding("Deprecated", f"The Lightstep provider {value['name']} is deprecated; use OpenTelemetry.")


def _several_providers(world: World, config: Config) -> Iterator[Finding]:
    if config.spec.get("action") != "CUSTOM":
        return
    named = [{GATEWAY_NAME: target["name"]} for target in config.targets if target["kind"] == "Gateway"]
    workloads = [] if config.targets else [replicas.workload for replicas in selected(world, config)]
    workloads += (
        Workload(namespace=config.namespace, label_items=frozenset(labels.items()))
        for labels in (named if config.targets else [config.selector])
    )
    for names in sorted({", ".join(conflicting_providers(world, workload)) for workload in workloads} - {""}):
        yield Finding(
            "IneffectivePolicy",
            f"A workload has several CUSTOM providers ({names}), so the requests that they match are denied. Use one, "
            "or set enableMultipleCustomAuthzProviders in the mesh configuration.",
        )


_ANALYZERS: Final[dict[str, Sequence[Callable[[World, Config], Iterator[Finding]]]]] = {
    "VirtualService": (
        route_analyzers.destinations,
        route_analyzers.unreachable_rules,
        route_analyzers.delegates,
        route_analyzers.bindings,
    ),
    "DestinationRule": (service_analyzers.destination_rule, service_analyzers.server_verification, selection),
    "Gateway": (selection, gateway_analyzers.ports, gateway_analyzers.credentials, gateway_analyzers.conflicts),
    "ServiceEntry": (service_analyzers.service_entry,),
    "EnvoyFilter": (selection, targets, patch_analyzers.unused_patches, patch_analyzers.operations),
    "AuthorizationPolicy": (selection, _providers, _several_providers, targets, _source_namespaces),
    "RequestAuthentication": (selection, targets),
    "Telemetry": (_peer_attributes, selection, shadowing, _providers, targets),
    "WasmPlugin": (selection, targets, _wasm_module),
    "Sidecar": (selection, shadowing, _ingress_tls),
    **dict.fromkeys(("PeerAuthentication", "ProxyConfig"), (selection, shadowing)),
    "Namespace": (workload_analyzers.namespace, workload_analyzers.annotations),
    "Service": (service_analyzers.service, workload_analyzers.annotations),
    "Pod": (workload_analyzers.pod, workload_analyzers.annotations),
}
