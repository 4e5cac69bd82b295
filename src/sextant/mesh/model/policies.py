"""Which objects apply to a workload or to a service, by Istio's rules of precedence."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from sextant.foundation.jsonio import JSONMapping, JSONObject
from sextant.mesh.model.config import Config, walk
from sextant.mesh.model.graph import derived
from sextant.mesh.model.hosts import covers, generalizations, split_scoped
from sextant.mesh.model.kinds import KUBERNETES_GATEWAY
from sextant.mesh.model.services import Port, Service, services_in, services_named
from sextant.mesh.model.workloads import GATEWAY_NAME, NAME_LABELS, ROUTER, Workload
from sextant.mesh.model.world import World

MESH_GATEWAY: Final = "mesh"
_PORT_LEVEL_FIELDS: Final = ("connectionPool", "loadBalancer", "outlierDetection", "tls")


@derived
def applying_to(world: World, kind: str, workload: Workload) -> Sequence[Config]:
    """Return the objects of the root namespace and of the workload's own that select it."""
    namespaces = dict.fromkeys((world.settings.root_namespace, workload.namespace))
    return [one for namespace in namespaces for one in world.all(kind, namespace) if _applies(world, one, workload)]


def _applies(world: World, config: Config, workload: Workload) -> bool:
    if not config.targets:
        return config.selects(workload.labels)
    name, targets = workload.labels.get(GATEWAY_NAME, ""), {(one["kind"], one["name"]) for one in config.targets}
    if ("Gateway", name) in targets and config.namespace == workload.namespace:
        return True
    gateway = world.get(KUBERNETES_GATEWAY, workload.namespace, name)
    return gateway is not None and ("GatewayClass", gateway.spec["gatewayClassName"]) in targets


@derived
def hierarchy(world: World, kind: str, workload: Workload) -> Sequence[Config]:
    """Return the oldest object for the mesh, for the namespace and for the workload, in that order."""
    levels: dict[tuple[bool, bool], Config] = {}
    for config in applying_to(world, kind, workload):
        is_local, is_specific = config.namespace == workload.namespace, bool(config.selector or config.targets)
        if is_local or not config.selector:
            levels.setdefault((is_local, is_specific), config)
    return [levels[level] for level in sorted(levels)]


def sidecar_spec(world: World, workload: Workload) -> JSONMapping:
    found = hierarchy(world, "Sidecar", workload) if workload.type != ROUTER else ()
    return found[-1].spec if found else {}


def allows_any(world: World, workload: Workload) -> bool:
    """Whether a workload may reach destinations that the mesh does not know."""
    if (own := sidecar_spec(world, workload).get("outboundTrafficPolicy")) is not None:
        # REGISTRY_ONLY is the zero value, which Go's clients leave out
        return bool(own.get("mode") == "ALLOW_ANY")
    return world.settings.outbound_traffic_policy.get("mode") != "REGISTRY_ONLY"


def mtls_mode(world: World, workload: Workload, port: int) -> str:
    """Return ``STRICT``, ``PERMISSIVE`` or ``DISABLE``: the most specific policy that says something decides."""
    mode = "PERMISSIVE"
    for config in hierarchy(world, "PeerAuthentication", workload):
        for setting in (config.spec.get("mtls", {}), config.spec.get("portLevelMtls", {}).get(str(port), {})):
            if setting.get("mode", "UNSET") != "UNSET":
                mode = setting["mode"]
    return mode


@derived
def _outbound_label_keys(world: World, namespace: str) -> frozenset[str]:
    """The labels by which the clusters and routes of a namespace's workloads may differ."""
    selecting = (one for kind in ("Sidecar", "DestinationRule", "Telemetry") for one in world.all(kind, namespace))
    keys = {key for config in selecting for key in config.selector}
    keys.update(world.settings.locality_lb_setting.get("failoverPriority", ()))
    if any(one.keys() & {"opentelemetry"} for one in world.settings.extension_providers):
        keys.update(NAME_LABELS)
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
    """Return a workload without what cannot affect its clusters and routes, so that many workloads share those."""
    keys = _outbound_label_keys(world, workload.namespace) | {GATEWAY_NAME}
    labels = frozenset(item for item in workload.label_items if item[0] in keys)
    return replace(
        workload,
        label_items=labels,
        service_account="",
        named_ports=frozenset(),
        is_authenticated=False,
        may_read_secrets=False,
    )


def own_ports(world: World, workload: Workload) -> list[tuple[Service, Port, int]]:
    """Return the ports of the services that select a workload, each with the port where the workload listens."""
    named = dict(workload.named_ports)
    return [
        (service, port, target)
        for service in services_in(world, workload.namespace)
        if service.selects(workload.labels)
        for port in service.ports
        if (target := port.target if isinstance(port.target, int) else named.get(port.target))
    ]


def imports(world: World, scope: Workload, namespace: str, hostname: str, port: int = 0) -> bool:
    """Whether the workload's Sidecar, if any, lets it see a host of a namespace; on a port, if one is given."""
    egress = sidecar_spec(world, scope).get("egress")
    if not egress:
        return True
    if port:
        egress = [one for one in egress if one.get("port", {}).get("number") == port] or [
            one for one in egress if "port" not in one or one["port"].get("protocol", "").upper() == "HTTP_PROXY"
        ]
    hosts = (split_scoped(text, scope.namespace) for listener in egress for text in listener["hosts"])
    return any(where in ("*", namespace) and covers(pattern, hostname) for where, pattern in hosts)


@derived
def visible_services(world: World, scope: Workload) -> Sequence[Service]:
    """Return the services that a proxy gets clusters for: those it imports, and those that imported routes lead to."""
    exported = _exported_services(world, scope.namespace)
    if not sidecar_spec(world, scope).get("egress"):
        return exported
    needed = {
        world.hostname(value["host"], config.namespace)
        for config in virtual_services(world, scope, MESH_GATEWAY)
        for _, name, value in walk(config.spec)
        if name in ("destination", "mirror") and isinstance(value, Mapping) and "host" in value
    }
    providers = walk(list(world.settings.extension_providers))
    needed.update(str(value).rpartition("/")[2] for _, name, value in providers if name == "service")
    return [one for one in exported if one.hostname in needed or imports(world, scope, one.namespace, one.hostname)]


@derived
def _exported_services(world: World, namespace: str) -> Sequence[Service]:
    return [one for one in services_in(world, "") if one in services_named(world, one.hostname, namespace)]


def gateway_names(holder: JSONMapping, namespace: str) -> list[str]:
    """Return the ``gateways`` of a virtual service or a match as ``NAMESPACE/NAME``, or ``mesh``."""
    found = []
    for text in holder.get("gateways", ()):
        name, *rest = text.removeprefix("./").split(".")
        found.append(text if text == MESH_GATEWAY or "/" in name else f"{rest[0] if rest else namespace}/{name}")
    return found


def hosts_of(world: World, config: Config) -> list[str]:
    return [world.hostname(host, config.namespace) for host in config.spec.get("hosts", ())]


@derived
def virtual_services(world: World, scope: Workload, gateway: str, index: str = "") -> Sequence[Config]:
    """Return the virtual services that are bound to a gateway, ``mesh`` for sidecars; the proxy's own namespace first."""
    found = [
        config
        for config in world.all("VirtualService", index)
        if config.is_visible(scope.namespace)
        and gateway in (gateway_names(config.spec, config.namespace) or [MESH_GATEWAY])
        and any(imports(world, scope, config.namespace, host) for host in hosts_of(world, config))
    ]
    return sorted(found, key=lambda config: config.namespace != scope.namespace)


def virtual_service_for(world: World, scope: Workload, hostname: str, section: str) -> Config | None:
    """Return the virtual service whose ``http``, ``tls`` or ``tcp`` rules a sidecar follows for a host."""
    for pattern in generalizations(hostname):
        for config in virtual_services(world, scope, MESH_GATEWAY, f"host:{pattern}"):
            if config.spec.get(section):
                return config
    return None


@derived
def destination_rule(world: World, scope: Workload, service: Service) -> Config | None:
    """Return the rule of the client's namespace, else of the service's, else of the root's.

    Rules of one namespace for one host are merged: all their subsets, and the first traffic policy.
    """
    by_host = [
        found for host in generalizations(service.hostname) if (found := world.all("DestinationRule", f"host:{host}"))
    ]
    for namespace in (scope.namespace, service.namespace, world.settings.root_namespace):
        for candidates in by_host:
            here = [one for one in candidates if one.namespace == namespace and one.is_visible(scope.namespace)]
            selecting = [
                one for one in here if one.selector and namespace == scope.namespace and one.selects(scope.labels)
            ]
            if rules := selecting or [one for one in here if not one.selector]:
                subsets = {subset["name"]: subset for one in reversed(rules) for subset in one.spec.get("subsets", ())}
                leading = next((one for one in rules if "trafficPolicy" in one.spec), rules[0])
                return replace(leading, spec={**leading.spec, "subsets": list(subsets.values())})
    return None


def subsets_of(rule: Config | None) -> dict[str, JSONMapping]:
    """Return a rule's subsets by name, and under "" the whole service."""
    return {"": {}, **{one["name"]: one for one in (rule.spec["subsets"] if rule else ())}}


def traffic_policy(rule: Config | None, port: int, subset: str) -> JSONObject:
    """Return the subset's settings over the rule's. Settings for a port replace the general ones beside them."""
    merged: JSONObject = {}
    for holder in (rule.spec, subsets_of(rule).get(subset, {})) if rule else ():
        policy = holder.get("trafficPolicy", {})
        for own in policy.get("portLevelSettings", ()):
            if own.get("port", {}).get("number") == port:
                policy = {key: value for key, value in policy.items() if key not in _PORT_LEVEL_FIELDS} | own
        merged |= policy
    return merged
