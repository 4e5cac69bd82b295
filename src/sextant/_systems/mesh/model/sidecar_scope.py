"""Istio's sidecar scope: the services, VirtualServices and DestinationRules that are visible to a proxy."""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

import orjson

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.mesh.model.config import Config, walk
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.hosts import covers, generalizations, intersection
from sextant._systems.mesh.model.kinds import ROUTE_KINDS
from sextant._systems.mesh.model.locality import NODE_LABEL
from sextant._systems.mesh.model.peers import NAME_LABELS
from sextant._systems.mesh.model.policies import hierarchy
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.service_registry import (
    aliases_of,
    canonical_host,
    claimants,
    declared_by,
    services_in,
    services_named,
)
from sextant._systems.mesh.model.services import Service
from sextant._systems.mesh.model.workloads import GATEWAY_NAME, ROUTER, Workload

MESH_GATEWAY: Final = "mesh"
MAX_EXPANDED_BYTES: Final = 4 << 20
_PORT_LEVEL_FIELDS: Final = ("connectionPool", "loadBalancer", "outlierDetection", "tls")


def sidecar_spec(world: World, workload: Workload) -> JSONMapping:
    found = hierarchy(world, "Sidecar", workload) if workload.type != ROUTER else ()
    return found[-1].spec if found else {}


def allows_any(world: World, workload: Workload) -> bool:
    """Whether the outbound traffic policy lets a workload reach destinations outside the service registry."""
    if (own := sidecar_spec(world, workload).get("outboundTrafficPolicy")) is not None:
        # REGISTRY_ONLY is the zero value, which Go's clients leave out
        return bool(own.get("mode") == "ALLOW_ANY")
    return world.settings.outbound_traffic_policy.get("mode") != "REGISTRY_ONLY"


@derived
def _outbound_label_keys(world: World, namespace: str) -> frozenset[str]:
    """Return the workload label keys that can affect outbound clusters and routes in a namespace."""
    selecting = (
        policy for kind in ("Sidecar", "DestinationRule", "Telemetry") for policy in world.all(kind, namespace)
    )
    keys = {key for config in selecting for key in config.selector}
    keys.update(world.settings.locality_lb_setting.get("failoverPriority", ()))
    configs = (*world.all("VirtualService"), *world.all("DestinationRule"))
    return frozenset(keys.union(*(_source_label_keys(world, config) for config in configs)))


@derived
def _source_label_keys(_world: World, config: Config) -> set[str]:
    return {
        key.partition("=")[0]
        for _, name, value in walk(config.spec)
        if name in ("sourceLabels", "failoverPriority")
        for key in value
    }


@derived
def scope_of(world: World, workload: Workload) -> Workload:
    """Strip a workload to what affects its clusters and routes, so that many workloads can share them."""
    keys = _outbound_label_keys(world, workload.namespace) | {GATEWAY_NAME, NODE_LABEL}
    if not workload.is_injected and any("opentelemetry" in provider for provider in world.settings.extension_providers):
        keys |= frozenset(NAME_LABELS)
    labels = frozenset(item for item in workload.label_items if item[0] in keys)
    return replace(
        workload,
        label_items=labels,
        service_account="",
        owner="",
        named_ports=frozenset(),
        metadata_items=frozenset(),
        is_authenticated=False,
        may_read_secrets=False,
    )


def imports(
    world: World,
    scope: Workload,
    namespace: str,
    hostname: str,
    port: int = 0,
    meets: Callable[[str, str], object] = covers,
) -> bool:
    """Whether the egress hosts of the Sidecar resource of workload ``scope`` import ``hostname`` from ``namespace``.

    If ``port`` is given, only the egress listeners that apply to it count. ``meets`` compares an egress host pattern
    with the host name. Without a Sidecar, every host is imported.
    """
    egress = sidecar_spec(world, scope).get("egress")
    if not egress:
        return True
    if port:
        egress = [
            egress_listener for egress_listener in egress if egress_listener.get("port", {}).get("number") == port
        ] or [
            egress_listener
            for egress_listener in egress
            if "port" not in egress_listener or egress_listener["port"].get("protocol", "").upper() == "HTTP_PROXY"
        ]
    here = ("*", namespace, ".") if namespace == scope.namespace else ("*", namespace)
    for listener in egress:
        hosts = [text.lower().partition("/")[::2] for text in listener["hosts"]]
        excluded = (pattern for where, pattern in hosts if where.startswith("~") and (where[1:] or "*") in here)
        if not any(covers(pattern, hostname) for pattern in excluded) and any(
            where in here and meets(pattern, hostname) for where, pattern in hosts
        ):
            return True
    return False


def services_for(world: World, scope: Workload, hostname: str) -> Sequence[Service]:
    """Return the services that a host name resolves to for the proxy workload ``scope``.

    If ServiceEntries in several namespaces declare the host, the proxy's Sidecar resource may choose among them.
    """
    usual = services_named(world, hostname, scope.namespace)
    if not usual or usual[0].source.kind == "Service":
        return usual
    found = [
        rule for rule in claimants(world, hostname, scope.namespace) if imports(world, scope, rule.namespace, hostname)
    ]
    return [rule for rule in found if rule.namespace == found[0].namespace] or usual


@derived
def visible_services(world: World, scope: Workload) -> Sequence[Service]:
    """Return the services that a proxy gets clusters for.

    These are the ones its Sidecar resource imports, plus the destinations of imported VirtualServices and routes.
    """
    if not sidecar_spec(world, scope).get("egress"):
        return _exported_services(world, scope.namespace)
    roots = virtual_services(world, scope, MESH_GATEWAY)
    delegates = (
        delegate_of(world, root, rule) for root in roots for rule in root.spec.get("http", ()) if "delegate" in rule
    )
    needed = {
        canonical_host(world, world.hostname(str(value["host"]), config.namespace), scope.namespace)
        for config in (*roots, *filter(None, delegates))
        for _, name, value in walk(config.spec)
        if name in ("destination", "mirror") and isinstance(value, Mapping) and "host" in value
    }
    needed.update(canonical_host(world, host, scope.namespace) for host in _route_backends(world, scope))
    providers = walk(list(world.settings.extension_providers))
    needed.update(str(value).rpartition("/")[2] for _, name, value in providers if name == "service")
    wanted = (
        service
        for service in services_in(world, "")
        if service.hostname in needed or imports(world, scope, service.namespace, service.hostname)
    )
    return [service for service in wanted if service in services_for(world, scope, service.hostname)]


def _route_backends(world: World, scope: Workload) -> Iterator[str]:
    """Yield the backend hosts of the Gateway API routes that are attached to a service that the sidecar imports."""
    for route in (route for kind in ROUTE_KINDS for route in world.all(kind)):
        parents = (
            world.get(ref.get("kind", ""), ref.get("namespace", route.namespace), ref["name"])
            for ref in route.spec.get("parentRefs", ())
            if ref.get("kind") in ("Service", "ServiceEntry")
        )
        if any(
            route.namespace in (scope.namespace, service.namespace)
            and imports(world, scope, service.namespace, service.hostname)
            for parent in filter(None, parents)
            for service in declared_by(world, parent)
        ):
            for _, name, value in walk(route.spec):
                for ref in value if name == "backendRefs" else [value] if name == "backendRef" else ():
                    yield world.hostname(ref["name"], ref.get("namespace", route.namespace))


def imported_aliases(world: World, scope: Workload, service: Service) -> list[Service]:
    """Return the ExternalName Services that lead to ``service`` and that the proxy's Sidecar resource imports."""
    aliases = aliases_of(world, service, scope.namespace)
    return [alias for alias in aliases if imports(world, scope, alias.namespace, alias.hostname)]


def egress_listener_on(world: World, scope: Workload, port: int) -> JSONMapping:
    """Return the egress listener of the proxy's Sidecar resource that names a port; empty if there is none."""
    listeners = sidecar_spec(world, scope).get("egress", ())
    return next((listener for listener in listeners if listener.get("port", {}).get("number") == port), {})


@derived
def _exported_services(world: World, namespace: str) -> Sequence[Service]:
    return [
        service for service in services_in(world, "") if service in services_named(world, service.hostname, namespace)
    ]


def gateway_names(holder: JSONMapping, namespace: str) -> list[str]:
    """Return the ``gateways`` of ``holder``, a VirtualService spec or match, each as ``NAMESPACE/NAME`` or ``mesh``.

    ``namespace`` is the default for names without one.
    """
    found = []
    for text in holder.get("gateways", ()):
        name, *rest = [text[2:]] if text.startswith("./") else text.split(".")
        found.append(text if text == MESH_GATEWAY or "/" in name else f"{rest[0] if rest else namespace}/{name}")
    return found


def hosts_of(world: World, config: Config) -> list[str]:
    return [world.hostname(host, config.namespace) for host in config.spec.get("hosts", ())]


@derived
def virtual_services(world: World, scope: Workload, gateway: str, index: str = "") -> Sequence[Config]:
    """Return the VirtualServices visible to the workload ``scope`` and bound to ``gateway``, in order of precedence.

    ``gateway`` is ``mesh`` for sidecars. ``index`` optionally narrows the search, for example to ``host:NAME``.
    """
    found = [
        config
        for config in world.all("VirtualService", index)
        if world.is_visible(config, scope.namespace)
        and gateway in (gateway_names(config.spec, config.namespace) or [MESH_GATEWAY])
        and any(imports(world, scope, config.namespace, host, meets=intersection) for host in hosts_of(world, config))
    ]

    def rank(config: Config) -> tuple[int, str, str]:
        """Sort key: the namespace's private objects, then those exported to it, then public ones; each by age."""
        reach = 2 if "*" in world.export_to(config) else int(config.namespace != scope.namespace)
        return reach, config.created, config.name

    return sorted(found, key=rank)


def virtual_services_for(world: World, scope: Workload, hostname: str, section: str) -> Iterator[Config]:
    """Yield the VirtualServices that route ``hostname`` for a sidecar, the most specific host match first.

    Only those with rules in ``section``, which is ``http``, ``tls`` or ``tcp``, are included.
    """
    if section == "tls" and hostname.startswith("*"):
        for config in virtual_services(world, scope, MESH_GATEWAY):
            if config.spec.get(section) and any(covers(hostname, host) for host in hosts_of(world, config)):
                yield config
    for pattern in generalizations(hostname):
        yield from (
            virtual_service
            for virtual_service in virtual_services(world, scope, MESH_GATEWAY, f"host:{pattern}")
            if virtual_service.spec.get(section)
        )


@derived
def expanded_bytes(_world: World, config: Config) -> int:
    """Estimate a VirtualService's size in bytes once each HTTP rule is repeated for every match and host."""
    sizes = (
        len(orjson.dumps(rule)) + len(orjson.dumps({**rule, "match": []})) * len(rule.get("match", ())[1:])
        for rule in config.spec.get("http", ())
    )
    return sum(sizes) * max(len(config.spec.get("hosts", ())), 1)


def delegate_of(world: World, config: Config, rule: JSONMapping) -> Config | None:
    """Return the VirtualService that a rule delegates to, unless its expansion would be too large.

    A delegate has no hosts and may not delegate further, so there are no cycles.
    """
    key = _delegate_key(config, rule)
    found = world.get("VirtualService", *key)
    if found is None or found.spec.get("hosts") or not world.is_visible(found, config.namespace):
        return None
    return found if _copies(world, config)[key] * expanded_bytes(world, found) <= MAX_EXPANDED_BYTES else None


def _delegate_key(config: Config, rule: JSONMapping) -> tuple[str, str]:
    return rule["delegate"].get("namespace") or config.namespace, rule["delegate"].get("name", "")


@derived
def _copies(_world: World, config: Config) -> Mapping[tuple[str, str], int]:
    """Count, per delegate VirtualService, how many times its rules are repeated in the generated routes."""
    copies = Counter[tuple[str, str]]()
    for rule in config.spec["http"]:
        if "delegate" in rule:
            copies[_delegate_key(config, rule)] += len(rule.get("match") or [{}]) * len(config.spec["hosts"])
    return copies


@derived
def destination_rule(world: World, scope: Workload, service: Service) -> Config | None:
    """Select a service's DestinationRule: from the client's namespace, else the service's, else the root namespace.

    For a client in the root namespace, only the unexported rules there take precedence; the others are mesh-wide
    defaults. Rules for the same host in one namespace are merged: all subsets are kept, and the first traffic policy
    wins.
    """
    by_host = [
        found for host in generalizations(service.hostname) if (found := world.all("DestinationRule", f"host:{host}"))
    ]
    root = world.settings.root_namespace
    for namespace, is_private in (
        (scope.namespace, scope.namespace == root),
        (service.namespace, False),
        (root, False),
    ):
        for candidates in by_host:
            here = [
                candidate
                for candidate in candidates
                if candidate.namespace == namespace
                and world.is_visible(candidate, scope.namespace)
                and candidate.selects(scope.labels)
                if not is_private or set(world.export_to(candidate)) <= {".", root}
            ]
            if rules := [policy for policy in here if policy.selector] or here:
                subsets = {
                    subset["name"]: subset for rule in reversed(rules) for subset in rule.spec.get("subsets", ())
                }
                leading = next((rule for rule in rules if "trafficPolicy" in rule.spec), rules[0])
                return replace(leading, spec={**leading.spec, "subsets": {"": {}, **subsets}})
    return None


def subsets_of(rule: Config | None) -> Mapping[str, JSONMapping]:
    """Return a merged DestinationRule's subsets by name. The key "" stands for the whole service."""
    return rule.spec["subsets"] if rule else {"": {}}


def traffic_policy(rule: Config | None, port: int, subset: str) -> JSONObject:
    """Return the effective traffic policy of a DestinationRule for a port and subset.

    The subset's settings override the rule's, and port-level settings replace all more general ones.
    """
    merged: JSONObject = {}
    for holder in (rule.spec, subsets_of(rule).get(subset, {})) if rule else ():
        policy = holder.get("trafficPolicy", {})
        merged |= policy
        for own in [
            port_level_setting
            for port_level_setting in policy.get("portLevelSettings", ())
            if port_level_setting.get("port", {}).get("number") == port
        ][:1]:
            merged = {key: value for key, value in merged.items() if key not in _PORT_LEVEL_FIELDS} | own
    return merged
