"""Strategies of Ingress, NetworkPolicy, EndpointSlice and Endpoints."""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING, ClassVar

from sextant.api.strategies import checks
from sextant.api.strategies.generic import SPEC, Strategy, unchanged
from sextant.apimachinery import field
from sextant.apimachinery.field import Path
from sextant.apimachinery.validation import dns1123_label, dns1123_subdomain, invalid_each, path_segment

if TYPE_CHECKING:
    from sextant.apimachinery.field import FieldError
    from sextant.foundation.jsonio import JSONObject

_PATH_TYPES = ("Exact", "ImplementationSpecific", "Prefix")
_ADDRESS_TYPES = ("FQDN", "IPv4", "IPv6")
_CIDR_TEXT = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)"
_MAX_ENDPOINTS, _MAX_ADDRESSES, _MAX_PORTS = 1000, 100, 20000


class IngressStrategy(Strategy):
    generation_fields = ("spec",)
    new_status: ClassVar[JSONObject] = {"loadBalancer": {}}

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors: list[FieldError] = []
        default = spec.get("defaultBackend")
        if not spec.get("rules") and default is None:
            text = "either `defaultBackend` or `rules` must be specified"
            errors.append(field.invalid(SPEC, spec.get("rules") or [], text))
        if default is not None:
            errors += _check_backend(default, SPEC.child("defaultBackend"))
        for rule, path in checks.items(spec, "rules", SPEC):
            errors += _check_host(rule.get("host") or "", path.child("host"))
            if rule.get("http") is not None:
                errors += _check_paths(rule["http"], path.child("http"))
        for entry, path in checks.items(spec, "tls", SPEC):
            for i, host in enumerate(entry.get("hosts") or []):
                errors += _check_host(host, path.child("hosts").index(i))
            errors += checks.subdomain(entry.get("secretName"), path.child("secretName"), required=False)
        return errors + checks.subdomain(spec.get("ingressClassName"), SPEC.child("ingressClassName"), required=False)


def _check_host(host: str, path: Path) -> list[FieldError]:
    if not host:
        return []
    if checks.is_ip(host):
        return [field.invalid(path, host, "must be a DNS name, not an IP address")]
    return invalid_each(path, host, dns1123_subdomain(host.removeprefix("*.")))


def _check_paths(http: JSONObject, path: Path) -> list[FieldError]:
    if not http.get("paths"):
        return [field.required(path.child("paths"), "")]
    errors: list[FieldError] = []
    for entry, where in checks.items(http, "paths", path):
        kind, value = entry.get("pathType"), entry.get("path") or ""
        if kind is None:
            errors.append(field.required(where.child("pathType"), "pathType must be specified"))
        elif kind not in _PATH_TYPES:
            errors.append(field.not_supported(where.child("pathType"), kind, _PATH_TYPES))
        if not value.startswith("/") and (value or kind in ("Exact", "Prefix")):
            errors.append(field.invalid(where.child("path"), value, "must be an absolute path"))
        if kind in ("Exact", "Prefix"):
            problems = [f"must not contain '{part}'" for part in ("//", "/./", "/../", "%2f", "%2F") if part in value]
            problems += [f"cannot end with '{suffix}'" for suffix in ("/..", "/.") if value.endswith(suffix)]
            errors += invalid_each(where.child("path"), value, problems)
        errors += _check_backend(entry.get("backend") or {}, where.child("backend"))
    return errors


def _check_backend(backend: JSONObject, path: Path) -> list[FieldError]:
    service, resource = backend.get("service"), backend.get("resource")
    if service is not None and resource is not None:
        return [field.invalid(path, "", "cannot set both resource and service backends")]
    if resource is not None:
        return _check_reference(resource, path.child("resource"))
    if service is None:
        return [field.required(path, "resource or service backend is required")]
    errors = checks.present(service, ["name"], path.child("service"))
    errors += checks.label(service.get("name"), path.child("service", "name"))
    port, where = service.get("port") or {}, path.child("service", "port")
    if port.get("name") and port.get("number"):
        errors.append(field.invalid(path, "", "cannot set both port name & port number"))
    elif port.get("name"):
        errors += checks.port_or_name(port["name"], where.child("name"))
    elif port.get("number"):
        errors += checks.port(port["number"], where.child("number"))
    else:
        errors.append(field.required(path, "port name or number is required"))
    return errors


def _check_reference(reference: JSONObject, path: Path) -> list[FieldError]:
    errors = checks.present(reference, ["kind", "name"], path)
    for name in ("kind", "name"):
        errors += invalid_each(path.child(name), reference.get(name), path_segment(reference.get(name) or ""))
    return errors + checks.subdomain(reference.get("apiGroup"), path.child("apiGroup"), required=False)


class NetworkPolicyStrategy(Strategy):
    generation_fields = ("spec",)

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors = checks.selector(spec.get("podSelector"), SPEC.child("podSelector"))
        for direction, peers in (("ingress", "from"), ("egress", "to")):
            for rule, path in checks.items(spec, direction, SPEC):
                for port, where in checks.items(rule, "ports", path):
                    errors += _check_policy_port(port, where)
                for peer, where in checks.items(rule, peers, path):
                    errors += _check_peer(peer, where)
        kinds = spec.get("policyTypes") or []
        if len(kinds) > 2:
            text = "may not specify more than two policyTypes"
            return [*errors, field.invalid(SPEC.child("policyTypes"), kinds, text)]
        for i, kind in enumerate(kinds):
            errors += checks.one_of(kind, ("Egress", "Ingress"), SPEC.child("policyTypes").index(i))
        return errors


def _check_policy_port(port: JSONObject, path: Path) -> list[FieldError]:
    errors = checks.one_of(port.get("protocol"), checks.PROTOCOLS, path.child("protocol"), required=False)
    number, end = port.get("port"), port.get("endPort")
    if number is not None:
        errors += checks.port_or_name(number, path.child("port"))
        if isinstance(number, int) and end is not None and end < number:
            errors.append(field.invalid(path.child("endPort"), end, "must be greater than or equal to `port`"))
        if isinstance(number, str) and end is not None:
            text = "may not be specified when `port` is non-numeric"
            errors.append(field.invalid(path.child("endPort"), end, text))
    elif end is not None:
        errors.append(field.invalid(path.child("endPort"), end, "may not be specified when `port` is not specified"))
    return errors


def _check_peer(peer: JSONObject, path: Path) -> list[FieldError]:
    block = peer.get("ipBlock")
    selectors = [name for name in ("podSelector", "namespaceSelector") if peer.get(name) is not None]
    if block is None and not selectors:
        return [field.required(path, "must specify a peer")]
    errors = [error for name in selectors for error in checks.selector(peer[name], path.child(name))]
    if block is None:
        return errors
    if selectors:
        text = "may not specify both ipBlock and another peer"
        errors.append(field.forbidden(path, text))
    return errors + _check_block(block, path.child("ipBlock"))


def _check_block(block: JSONObject, path: Path) -> list[FieldError]:
    network = block.get("cidr") or ""
    if not network:
        return [field.required(path.child("cidr"), "")]
    if not checks.is_network(network):
        return [field.invalid(path.child("cidr"), network, _CIDR_TEXT)]
    whole = ipaddress.ip_network(network, strict=False)
    errors: list[FieldError] = []
    for i, text in enumerate(block.get("except") or []):
        where = path.child("except").index(i)
        if not checks.is_network(text):
            errors.append(field.invalid(where, text, _CIDR_TEXT))
            continue
        inner = ipaddress.ip_network(text, strict=False)
        if inner.version != whole.version or inner.prefixlen <= whole.prefixlen or inner.network_address not in whole:
            errors.append(field.invalid(where, text, "must be a strict subset of `cidr`"))
    return errors


class EndpointSliceStrategy(Strategy):
    generation_fields = ("addressType", "endpoints", "ports")

    def check(self, obj: JSONObject) -> list[FieldError]:
        kind = obj.get("addressType") or ""
        errors = checks.one_of(kind, _ADDRESS_TYPES, Path("addressType"))
        endpoints, ports = checks.items(obj, "endpoints", Path()), checks.items(obj, "ports", Path())
        if len(endpoints) > _MAX_ENDPOINTS:
            return [*errors, field.too_many(Path("endpoints"), len(endpoints), _MAX_ENDPOINTS)]
        for entry, path in endpoints:
            errors += _check_endpoint(entry, kind, path)
        if len(ports) > _MAX_PORTS:
            return [*errors, field.too_many(Path("ports"), len(ports), _MAX_PORTS)]
        for port, path in ports:
            name = port.get("name") or ""
            errors += invalid_each(path.child("name"), name, dns1123_label(name)) if name else []
            errors += checks.one_of(port.get("protocol"), checks.PROTOCOLS, path.child("protocol"))
        return errors + checks.duplicates((path.child("name"), port.get("name") or "") for port, path in ports)

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        return self.check(new) + unchanged(new, old, ("addressType",))


def _check_endpoint(entry: JSONObject, kind: str, path: Path) -> list[FieldError]:
    addresses, where = entry.get("addresses") or [], path.child("addresses")
    if not addresses:
        return [field.required(where, "must contain at least 1 address")]
    if len(addresses) > _MAX_ADDRESSES:
        return [field.too_many(where, len(addresses), _MAX_ADDRESSES)]
    errors: list[FieldError] = []
    for i, address in enumerate(addresses):
        place = where.index(i)
        if kind == "FQDN":
            errors += invalid_each(place, address, dns1123_subdomain(address))
        elif not checks.is_ip(address):
            errors += checks.ip_address(address, place)
        elif f"IPv{ipaddress.ip_address(address).version}" != kind:
            errors.append(field.invalid(place, address, f"must be an {kind} address"))
        else:
            errors += checks.endpoint_ip(address, place)
    errors += checks.subdomain(entry.get("nodeName"), path.child("nodeName"), required=False)
    return errors + checks.label(entry.get("hostname"), path.child("hostname"))


class EndpointsStrategy(Strategy):
    def check(self, obj: JSONObject) -> list[FieldError]:
        errors: list[FieldError] = []
        for subset, path in checks.items(obj, "subsets", Path()):
            if not subset.get("addresses") and not subset.get("notReadyAddresses"):
                errors.append(field.required(path, "must specify `addresses` or `notReadyAddresses`"))
            for name in ("addresses", "notReadyAddresses"):
                for entry, where in checks.items(subset, name, path):
                    errors += checks.endpoint_ip(entry.get("ip") or "", where.child("ip"))
                    errors += checks.label(entry.get("hostname"), where.child("hostname"))
                    errors += checks.subdomain(entry.get("nodeName"), where.child("nodeName"), required=False)
            ports = checks.items(subset, "ports", path)
            for port, where in ports:
                if not port.get("name") and len(ports) > 1:
                    errors.append(field.required(where.child("name"), ""))
                errors += checks.label(port.get("name"), where.child("name"))
                errors += checks.port(port.get("port"), where.child("port"))
                errors += checks.one_of(port.get("protocol"), checks.PROTOCOLS, where.child("protocol"))
        return errors


class IngressClassStrategy(Strategy):
    generation_fields = ("spec",)
    immutable_spec_fields = ("controller",)

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        controller, path = spec.get("controller") or "", SPEC.child("controller")
        domain, _, rest = controller.partition("/")
        if not controller:
            errors = [field.required(path, "")]
        elif not domain or not rest:
            errors = [field.invalid(path, controller, 'must be a domain-prefixed path (such as "acme.io/foo")')]
        else:
            errors = checks.subdomain(domain, path)
        parameters = spec.get("parameters")
        return errors if parameters is None else errors + _check_class_parameters(parameters, SPEC.child("parameters"))


def _check_class_parameters(parameters: JSONObject, path: Path) -> list[FieldError]:
    scope, namespace, where = parameters.get("scope"), parameters.get("namespace"), path.child("namespace")
    errors = _check_reference(parameters, path) + checks.one_of(scope, ("Cluster", "Namespace"), path.child("scope"))
    if scope == "Namespace" and not namespace:
        errors.append(field.required(where, "`parameters.scope` is set to 'Namespace'"))
    elif scope == "Cluster" and namespace is not None:
        errors.append(field.forbidden(where, "`parameters.scope` is set to 'Cluster'"))
    return errors + checks.label(namespace, where)


STRATEGIES: dict[tuple[str, str], type[Strategy]] = {
    ("networking.k8s.io", "Ingress"): IngressStrategy,
    ("networking.k8s.io", "IngressClass"): IngressClassStrategy,
    ("networking.k8s.io", "NetworkPolicy"): NetworkPolicyStrategy,
    ("discovery.k8s.io", "EndpointSlice"): EndpointSliceStrategy,
    ("", "Endpoints"): EndpointsStrategy,
}
