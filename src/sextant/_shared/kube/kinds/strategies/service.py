"""Strategy of Service: types, ports and immutable addresses. The API server allocates IPs and node ports."""

from typing import TYPE_CHECKING, Any, ClassVar

from sextant._shared.kube.apimachinery import field, meta
from sextant._shared.kube.apimachinery.validation import dns1123_label, invalid_each, validate_labels
from sextant._shared.kube.kinds.loadbalancers import without_bundled_balancer
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.addresses import check_cidr, cidr_warnings, ip_warnings
from sextant._shared.kube.kinds.strategies.declarative import QUALIFIED_NAME, each, enum, struct
from sextant._shared.kube.kinds.strategies.generic import METADATA, SPEC, Strategy, changed
from sextant._shared.kube.kinds.strategies.service_families import (
    ADDRESS_FIELDS,
    HEADLESS,
    check_families,
    check_families_update,
    cluster_ips,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from sextant._shared.foundation.formats.jsonio import JSONObject
    from sextant._shared.kube.apimachinery.field import FieldError, Path

_TYPES = ("ClusterIP", "ExternalName", "LoadBalancer", "NodePort")
_EXTERNAL = ("NodePort", "LoadBalancer")
_MAX_AFFINITY_SECONDS = 86400
_POLICIES = ("Cluster", "Local")
_HINTS, _MODE = "service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode"
_SOURCE_RANGES = "service.beta.kubernetes.io/load-balancer-source-ranges"
_ONLY_LOAD_BALANCER = "may only be used when `type` is 'LoadBalancer'"
_OPTIONS = struct(
    loadBalancerClass=QUALIFIED_NAME,
    internalTrafficPolicy=enum(*_POLICIES),
    trafficDistribution=enum("PreferClose", "PreferSameZone", "PreferSameNode"),
)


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
        if after.get("clusterIP") != before.get("clusterIP") and after.get("clusterIPs") == before.get("clusterIPs"):
            _follow_primary_address(after)
        if after.get("type") in _EXTERNAL and before.get("type") in _EXTERNAL:
            _keep_node_ports(after, before)
        elif before.get("type") in _EXTERNAL:
            _drop_node_ports(after, before)
        for name, applies in _TYPE_DEPENDENT_FIELDS.items():
            if applies(before) and not applies(after) and after.get(name) == before.get(name):
                after.pop(name, None)
        if before.get("type") == "LoadBalancer" and after.get("type") != "LoadBalancer":
            new["status"] = without_bundled_balancer(new.get("status") or {})
        if after.get("type") == "ExternalName" and before.get("type") != "ExternalName":
            _drop_addresses(after, before)

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors = checks.one_of(spec.get("type"), _TYPES, SPEC.child("type"))
        errors += _check_ports(spec) + _OPTIONS(spec, SPEC)
        errors += validate_labels(spec.get("selector") or {}, SPEC.child("selector"))
        errors += checks.one_of(spec.get("sessionAffinity"), ("ClientIP", "None"), SPEC.child("sessionAffinity"))
        errors += _check_policies(spec) + _check_load_balancer_fields(spec)
        if spec.get("type") == "ExternalName":
            errors += checks.subdomain((spec.get("externalName") or "").removesuffix("."), SPEC.child("externalName"))
            text = "may not be set for ExternalName services"
            names = {"clusterIPs" if name == "clusterIP" else name for name in ADDRESS_FIELDS if name in spec}
            errors += [field.forbidden(SPEC.child(name), text) for name in sorted(names)]
        else:
            errors += _check_headless(spec) + check_families(spec)
        errors += each(checks.endpoint_ip)(spec.get("externalIPs") or [], SPEC.child("externalIPs"))
        return [*errors, *_check_source_ranges(spec, meta.annotations(obj))]

    def warnings(self, obj: JSONObject) -> list[str]:
        return list(_warnings(obj.get("spec") or {}, meta.annotations(obj)))

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        after, before = new.get("spec") or {}, old.get("spec") or {}
        errors: list[FieldError] = []
        if _has_address(after) and _has_address(before) and before.get("clusterIP"):
            errors += check_families_update(after, before)
        if _is_load_balancer(after) and _is_load_balancer(before):
            errors += changed(after, before, ("loadBalancerClass",), SPEC)
        port, former = after.get("healthCheckNodePort"), before.get("healthCheckNodePort")
        if _has_health_check(after) and _has_health_check(before) and former and port != former:
            errors.append(field.forbidden(SPEC.child("healthCheckNodePort"), "field is immutable"))
        return errors + self.check(new)


def _warnings(spec: JSONObject, annotations: dict[str, str]) -> Iterator[str]:
    is_alias, is_headless = spec.get("type") == "ExternalName", spec.get("clusterIP") == "None"
    is_external = spec.get("externalIPs")
    conditions = {
        f"annotation {_HINTS} is deprecated, please use {_MODE} instead": _HINTS in annotations,
        "spec.loadBalancerIP is ignored for headless services": is_headless and spec.get("loadBalancerIP"),
        "spec.externalIPs is ignored for headless services": is_headless and is_external,
        "spec.SessionAffinity is ignored for headless services": is_headless
        and spec.get("sessionAffinity") == "ClientIP",
        "spec.externalIPs is deprecated and may no longer be implemented in some clusters": is_external
        and not (is_headless or is_alias),
        'spec.externalIPs is ignored when spec.type is "ExternalName"': is_alias and is_external,
        'spec.externalName is ignored when spec.type is not "ExternalName"': not is_alias and spec.get("externalName"),
        'spec.trafficDistribution: "PreferClose" is deprecated; use "PreferSameZone"': spec.get("trafficDistribution")
        == "PreferClose",
    }
    yield from (text for text, holds in conditions.items() if holds)
    for address, path in [
        *checks.strings(spec, "clusterIPs", SPEC),
        *checks.strings(spec, "externalIPs", SPEC),
        (spec.get("loadBalancerIP") or "", SPEC.child("loadBalancerIP")),
    ]:
        yield from ip_warnings(address, path)
    for block, path in checks.strings(spec, "loadBalancerSourceRanges", SPEC):
        yield from cidr_warnings(block, path)


def _check_source_ranges(spec: JSONObject, annotations: dict[str, str]) -> Iterator[FieldError]:
    """Check the load balancer's source ranges, in the field or else the annotation, and the topology annotations."""
    if _HINTS in annotations and annotations.get(_MODE, annotations[_HINTS]) != annotations[_HINTS]:
        text = f"must match annotations[{_HINTS}] when both are specified"
        yield field.invalid(METADATA.child("annotations").key(_MODE), annotations[_MODE], text)
    if blocks := spec.get("loadBalancerSourceRanges"):
        path = SPEC.child("LoadBalancerSourceRanges")  # as Kubernetes spells it
        yield from each(check_cidr)([block.strip() for block in blocks], path)
    elif _SOURCE_RANGES in annotations:
        path, listed = METADATA.child("annotations").key(_SOURCE_RANGES), annotations[_SOURCE_RANGES].strip()
        yield from (error for block in listed.split(",") if listed for error in check_cidr(block.strip(), path))
    else:
        return
    if not _is_load_balancer(spec):
        yield field.forbidden(path, _ONLY_LOAD_BALANCER)


def _has_address(spec: JSONObject) -> bool:
    return spec.get("type") in ("ClusterIP", *_EXTERNAL)


def _keep_addresses(after: JSONObject, before: JSONObject) -> None:
    for name in ("clusterIP", "clusterIPs"):
        if not after.get(name) and name in before:
            after[name] = before[name]
    if after.get("ipFamilyPolicy") is None and "ipFamilyPolicy" in before:
        after["ipFamilyPolicy"] = before["ipFamilyPolicy"]
    # The families go with the addresses. A headless Service that omits them gets the cluster's.
    has_same_families = _has_same_addresses(after, before) and after.get("clusterIP") != HEADLESS
    if has_same_families and not after.get("ipFamilies") and "ipFamilies" in before:
        after["ipFamilies"] = before["ipFamilies"]


def _has_same_addresses(after: JSONObject, before: JSONObject) -> bool:
    has_same_list = not after.get("clusterIPs") or after["clusterIPs"] == cluster_ips(before)
    return has_same_list and after.get("clusterIP") == before.get("clusterIP")


def _follow_primary_address(spec: JSONObject) -> None:
    """Update ``clusterIPs`` for a client that knows only ``clusterIP``."""
    spec.pop("clusterIPs", None)
    if spec.get("clusterIP"):
        spec["clusterIPs"] = [spec["clusterIP"]]


def _drop_addresses(after: JSONObject, before: JSONObject) -> None:
    if _has_same_addresses(after, before):
        after.pop("clusterIP", None)
        after.pop("clusterIPs", None)
    for name in ("ipFamilies", "ipFamilyPolicy", "internalTrafficPolicy"):
        if after.get(name) == before.get(name):
            after.pop(name, None)


def _keep_node_ports(after: JSONObject, before: JSONObject) -> None:
    known = {p.get("name"): p.get("nodePort") for p in before.get("ports") or []}
    taken = {p.get("nodePort") for p in after.get("ports") or []}
    for port in after.get("ports") or []:
        number = known.get(port.get("name"))
        if not port.get("nodePort") and number and number not in taken:
            port["nodePort"] = number
    if _has_health_check(after) and not after.get("healthCheckNodePort") and before.get("healthCheckNodePort"):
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
    return spec.get("type") in _EXTERNAL or (spec.get("type") == "ClusterIP" and bool(spec.get("externalIPs")))


# Fields that only some Services may have. An update that changes the type and leaves them as they were drops them.
_TYPE_DEPENDENT_FIELDS = {
    "healthCheckNodePort": _has_health_check,
    "externalTrafficPolicy": _is_external,
    "allocateLoadBalancerNodePorts": _is_load_balancer,
    "loadBalancerClass": _is_load_balancer,
}


def _check_load_balancer_fields(spec: JSONObject) -> list[FieldError]:
    errors: list[FieldError] = []
    if not _is_load_balancer(spec):
        errors += [
            field.forbidden(SPEC.child(name), _ONLY_LOAD_BALANCER)
            for name in ("allocateLoadBalancerNodePorts", "loadBalancerClass")
            if spec.get(name) not in (None, [])
        ]
    if spec.get("healthCheckNodePort") and not _has_health_check(spec):
        text = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'"
        errors.append(field.invalid(SPEC.child("healthCheckNodePort"), spec["healthCheckNodePort"], text))
    return errors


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
    numbers = [
        (path.child("nodePort"), (port.get("protocol"), port["nodePort"]))
        for port, path in ports
        if port.get("nodePort")
    ]
    return errors + checks.duplicates(numbers) + _check_unique(ports)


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
    return errors + struct(appProtocol=QUALIFIED_NAME)(port, path)


def _check_unique(ports: list[tuple[JSONObject, Path]]) -> list[FieldError]:
    errors: list[FieldError] = []
    seen: set[tuple[Any, Any]] = set()
    for port, path in ports:
        key = (port.get("protocol"), port.get("port"))
        if key in seen:
            errors.append(field.duplicate(path, {"protocol": key[0], "port": key[1]}))
        seen.add(key)
    return errors


def _check_headless(spec: JSONObject) -> list[FieldError]:
    if cluster_ips(spec) != [HEADLESS] or spec.get("type") not in _EXTERNAL:
        return []
    text = f"may not be set to 'None' for {spec['type']} services"
    return [field.invalid(SPEC.child("clusterIPs").index(0), HEADLESS, text)]


def _check_policies(spec: JSONObject) -> list[FieldError]:
    errors: list[FieldError] = []
    external, path = spec.get("externalTrafficPolicy"), SPEC.child("externalTrafficPolicy")
    if external:
        errors += checks.one_of(external, _POLICIES, path)
        if not _is_external(spec):
            errors.append(field.invalid(path, external, "may only be set for externally-accessible services"))
    timeout = ((spec.get("sessionAffinityConfig") or {}).get("clientIP") or {}).get("timeoutSeconds")
    if timeout is not None:
        path = SPEC.child("sessionAffinityConfig", "clientIP", "timeoutSeconds")
        errors += checks.in_range(timeout, 1, _MAX_AFFINITY_SECONDS, path)
    return errors


STRATEGIES: dict[tuple[str, str], type[Strategy]] = {("", "Service"): ServiceStrategy}
