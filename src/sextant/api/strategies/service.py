"""Strategy of Service: types, ports and immutable addresses. The API server allocates IPs and node ports."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, ClassVar

from sextant.api.strategies import checks
from sextant.api.strategies.generic import SPEC, Strategy, unchanged
from sextant.apimachinery import field
from sextant.apimachinery.validation import dns1123_label, invalid_each, validate_labels

if TYPE_CHECKING:
    from sextant.apimachinery.field import FieldError, Path
    from sextant.foundation.jsonio import JSONObject

_TYPES = ("ClusterIP", "ExternalName", "LoadBalancer", "NodePort")
_EXTERNAL = ("NodePort", "LoadBalancer")
_ADDRESS_FIELDS = ("clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy")
_MAX_AFFINITY_SECONDS = 86400
_POLICIES = ("Cluster", "Local")


class ServiceStrategy(Strategy):
    name_check = staticmethod(dns1123_label)
    selectable_paths = ("spec.clusterIP", "spec.type")
    new_status: ClassVar[JSONObject] = {"loadBalancer": {}}

    def prepare_update(self, new: JSONObject, old: JSONObject) -> None:
        """Preserve allocated IPs and ports that the update omits, and drop fields that the new type does not use."""
        super().prepare_update(new, old)
        after, before = new.setdefault("spec", {}), old.get("spec") or {}
        if _has_address(after) and _has_address(before):
            _keep_addresses(after, before)
        if after.get("type") in _EXTERNAL and before.get("type") in _EXTERNAL:
            _keep_node_ports(after, before)
        elif before.get("type") in _EXTERNAL:
            _drop_node_ports(after, before)
        for name, applies in _TYPE_DEPENDENT_FIELDS.items():
            if applies(before) and not applies(after) and after.get(name) == before.get(name):
                after.pop(name, None)
        if before.get("type") == "LoadBalancer" and after.get("type") != "LoadBalancer":
            new["status"] = {**(new.get("status") or {}), "loadBalancer": {}}
        if after.get("type") == "ExternalName" and before.get("type") != "ExternalName":
            for name in (*_ADDRESS_FIELDS, "internalTrafficPolicy"):
                if after.get(name) == before.get(name):
                    after.pop(name, None)

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        kind = spec.get("type")
        errors = checks.one_of(kind, _TYPES, SPEC.child("type"))
        errors += _check_ports(spec)
        errors += validate_labels(spec.get("selector") or {}, SPEC.child("selector"))
        errors += checks.one_of(spec.get("sessionAffinity"), ("ClientIP", "None"), SPEC.child("sessionAffinity"))
        errors += _check_addresses(spec)
        errors += _check_policies(spec) + _check_families(spec) + _check_load_balancer_fields(spec)
        if kind == "ExternalName":
            errors += checks.subdomain((spec.get("externalName") or "").removesuffix("."), SPEC.child("externalName"))
        for i, address in enumerate(spec.get("externalIPs") or []):
            errors += checks.endpoint_ip(address, SPEC.child("externalIPs").index(i))
        for i, text in enumerate(spec.get("loadBalancerSourceRanges") or []):
            if not checks.is_network(text.strip()):
                path = SPEC.child("loadBalancerSourceRanges").index(i)
                errors.append(
                    field.invalid(path, text, "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)")
                )
        return errors

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        after, before = new.get("spec") or {}, old.get("spec") or {}
        errors: list[FieldError] = []
        if _has_address(after) and _has_address(before) and before.get("clusterIP"):
            got = after.get("clusterIPs") or [after.get("clusterIP") or ""]
            had = before.get("clusterIPs") or [before["clusterIP"]]
            if got[0] != had[0]:
                errors.append(field.invalid(SPEC.child("clusterIPs").index(0), got, "may not change once set"))
        if _is_load_balancer(after) and _is_load_balancer(before):
            errors += unchanged(after, before, ("loadBalancerClass",), SPEC)
        return errors + self.check(new)


def _has_address(spec: JSONObject) -> bool:
    return spec.get("type") in ("ClusterIP", *_EXTERNAL)


def _keep_addresses(after: JSONObject, before: JSONObject) -> None:
    if not after.get("clusterIP") and not after.get("clusterIPs"):
        for name in ("clusterIP", "clusterIPs"):
            if name in before:
                after[name] = before[name]
    elif after.get("clusterIP") and not after.get("clusterIPs"):
        is_same = after["clusterIP"] == before.get("clusterIP")
        after["clusterIPs"] = before.get("clusterIPs") if is_same and before.get("clusterIPs") else [after["clusterIP"]]
    for name in ("ipFamilies", "ipFamilyPolicy"):
        if not after.get(name) and name in before:
            after[name] = before[name]


def _keep_node_ports(after: JSONObject, before: JSONObject) -> None:
    known = {(p.get("protocol"), p.get("port")): p["nodePort"] for p in before.get("ports") or [] if p.get("nodePort")}
    taken = {p.get("nodePort") for p in after.get("ports") or []}
    for port in after.get("ports") or []:
        number = known.get((port.get("protocol"), port.get("port")))
        if not port.get("nodePort") and number and number not in taken:
            port["nodePort"] = number
    if not after.get("healthCheckNodePort") and before.get("healthCheckNodePort"):
        after["healthCheckNodePort"] = before["healthCheckNodePort"]


def _drop_node_ports(after: JSONObject, before: JSONObject) -> None:
    known = {p.get("nodePort") for p in before.get("ports") or []}
    for port in after.get("ports") or []:
        if port.get("nodePort") in known:
            port.pop("nodePort", None)


def _is_load_balancer(spec: JSONObject) -> bool:
    return spec.get("type") == "LoadBalancer"


def _has_health_check(spec: JSONObject) -> bool:
    return _is_load_balancer(spec) and spec.get("externalTrafficPolicy") == "Local"


def _is_external(spec: JSONObject) -> bool:
    return spec.get("type") in _EXTERNAL or bool(spec.get("externalIPs"))


# Fields that only some Services may have. An update that changes the type and leaves them as they were drops them.
_TYPE_DEPENDENT_FIELDS = {
    "healthCheckNodePort": _has_health_check,
    "externalTrafficPolicy": _is_external,
    "allocateLoadBalancerNodePorts": _is_load_balancer,
    "loadBalancerClass": _is_load_balancer,
}


def _check_load_balancer_fields(spec: JSONObject) -> list[FieldError]:
    errors = checks.qualified(spec.get("loadBalancerClass"), SPEC.child("loadBalancerClass"))
    if not _is_load_balancer(spec):
        errors += [
            field.forbidden(SPEC.child(name), "may only be used when `type` is 'LoadBalancer'")
            for name in ("allocateLoadBalancerNodePorts", "loadBalancerClass", "loadBalancerSourceRanges")
            if spec.get(name) not in (None, [])
        ]
    if spec.get("healthCheckNodePort") and not _has_health_check(spec):
        text = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'"
        errors.append(field.invalid(SPEC.child("healthCheckNodePort"), spec["healthCheckNodePort"], text))
    return errors


def _check_families(spec: JSONObject) -> list[FieldError]:
    """Reject IPv6 and required dual-stack, as a single-stack IPv4 cluster does.

    A headless Service without a selector is exempt, because it needs no address.
    """
    families = checks.strings(spec, "ipFamilies", SPEC)
    errors = checks.duplicates((path, family) for family, path in families)
    if spec.get("clusterIP") == "None" and not spec.get("selector"):
        return errors
    if spec.get("ipFamilyPolicy") == "RequireDualStack":
        text = "this cluster is not configured for dual-stack services"
        errors.append(field.invalid(SPEC.child("ipFamilyPolicy"), "RequireDualStack", text))
    text = "not configured on this cluster"
    return errors + [field.invalid(path, family, text) for family, path in families if family == "IPv6"]


def _check_ports(spec: JSONObject) -> list[FieldError]:
    ports = checks.items(spec, "ports", SPEC)
    if not ports and spec.get("type") != "ExternalName" and spec.get("clusterIP") != "None":
        return [field.required(SPEC.child("ports"), "")]
    errors: list[FieldError] = []
    for port, path in ports:
        errors += _check_port(port, path, is_named=len(ports) > 1)
        if port.get("nodePort") and spec.get("type") == "ClusterIP":
            text = "may not be used when `type` is 'ClusterIP'"
            errors.append(field.forbidden(path.child("nodePort"), text))
    errors += checks.duplicates((path.child("name"), port["name"]) for port, path in ports if port.get("name"))
    return errors + _check_unique(ports)


def _check_port(port: JSONObject, path: Path, *, is_named: bool) -> list[FieldError]:
    name = port.get("name") or ""
    errors: list[FieldError] = []
    if name:
        errors += invalid_each(path.child("name"), name, dns1123_label(name))
    elif is_named:
        errors.append(field.required(path.child("name"), ""))
    errors += checks.port(port.get("port"), path.child("port"))
    errors += checks.one_of(port.get("protocol"), checks.PROTOCOLS, path.child("protocol"))
    if port.get("targetPort") not in (None, 0, ""):
        errors += checks.port_or_name(port["targetPort"], path.child("targetPort"))
    return errors + checks.qualified(port.get("appProtocol"), path.child("appProtocol"))


def _check_unique(ports: list[tuple[JSONObject, Path]]) -> list[FieldError]:
    errors: list[FieldError] = []
    seen: set[tuple[Any, Any]] = set()
    for port, path in ports:
        key = (port.get("protocol"), port.get("port"))
        if key in seen:
            errors.append(field.duplicate(path, {"protocol": key[0], "port": key[1]}))
        seen.add(key)
    return errors


def _check_addresses(spec: JSONObject) -> list[FieldError]:
    errors: list[FieldError] = []
    addresses = spec.get("clusterIPs") or ([spec["clusterIP"]] if spec.get("clusterIP") else [])
    path = SPEC.child("clusterIPs")
    for i, address in enumerate(addresses):
        if address == "None":
            if spec.get("type") in _EXTERNAL:
                text = f"may not be set to 'None' for {spec['type']} services"
                errors.append(field.invalid(path.index(i), address, text))
        elif address:
            errors += checks.ip_address(address, path.index(i))
    if addresses and spec.get("clusterIP") and addresses[0] != spec["clusterIP"]:
        errors.append(field.invalid(path, addresses, "first value must match `clusterIP`"))
    return errors


def _check_policies(spec: JSONObject) -> list[FieldError]:
    errors: list[FieldError] = []
    external, path = spec.get("externalTrafficPolicy"), SPEC.child("externalTrafficPolicy")
    if external:
        errors += checks.one_of(external, _POLICIES, path)
        if spec.get("type") not in _EXTERNAL and not spec.get("externalIPs"):
            errors.append(field.invalid(path, external, "may only be set for externally-accessible services"))
    distribution, path = spec.get("trafficDistribution"), SPEC.child("trafficDistribution")
    errors += checks.one_of(distribution, ("PreferClose", "PreferSameZone", "PreferSameNode"), path, required=False)
    timeout = ((spec.get("sessionAffinityConfig") or {}).get("clientIP") or {}).get("timeoutSeconds")
    if timeout is not None:
        path = SPEC.child("sessionAffinityConfig", "clientIP", "timeoutSeconds")
        errors += checks.in_range(timeout, 1, _MAX_AFFINITY_SECONDS, path)
    internal = spec.get("internalTrafficPolicy")
    return errors + checks.one_of(internal, _POLICIES, SPEC.child("internalTrafficPolicy"), required=False)


STRATEGIES: dict[tuple[str, str], type[Strategy]] = {("", "Service"): ServiceStrategy}
