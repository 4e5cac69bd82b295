"""Strategies of Ingress, NetworkPolicy, EndpointSlice and Endpoints."""

from functools import partial
from typing import TYPE_CHECKING, ClassVar

from sextant._shared.kube.apimachinery import field, meta
from sextant._shared.kube.apimachinery.field import Path
from sextant._shared.kube.apimachinery.validation import dns1123_label, dns1123_subdomain, invalid_each, path_segment
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.addresses import (
    check_block,
    check_canonical_ip,
    check_ip,
    cidr_warnings,
    ip_warnings,
    is_strict_subset,
    packed_ip,
    parse_block,
)
from sextant._shared.kube.kinds.strategies.declarative import (
    LABEL,
    LABEL_VALUE,
    PORT,
    QUALIFIED_NAME,
    SUBDOMAIN,
    all_of,
    each,
    enum,
    max_bytes,
    struct,
    unique_by,
    with_lazy_paths,
)
from sextant._shared.kube.kinds.strategies.generic import SPEC, Strategy, unchanged

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject
    from sextant._shared.kube.apimachinery.field import FieldError

_PATH_TYPES = ("Exact", "ImplementationSpecific", "Prefix")
_ADDRESS_TYPES = ("FQDN", "IPv4", "IPv6")
_MAX_ENDPOINTS, _MAX_ADDRESSES, _MAX_PORTS = 1000, 100, 20000
_CLASS_ANNOTATION = "kubernetes.io/ingress.class"
_APP_PROTOCOL = struct(appProtocol=QUALIFIED_NAME)
_NODE_NAME = struct(nodeName=SUBDOMAIN)
_ENDPOINT = struct(
    nodeName=SUBDOMAIN,
    hostname=LABEL,
    hints=struct(
        forZones=all_of(each(struct(name=LABEL_VALUE), at_most=8), unique_by("name")),
        forNodes=all_of(each(struct(name=SUBDOMAIN), at_most=8), unique_by("name")),
    ),
)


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
                errors += SUBDOMAIN(host.removeprefix("*."), path.child("hosts").index(i))
            errors += checks.subdomain(entry.get("secretName"), path.child("secretName"), required=False)
        return errors + struct(ingressClassName=SUBDOMAIN)(spec, SPEC)

    def validate(self, obj: JSONObject) -> list[FieldError]:
        errors, named = super().validate(obj), (obj.get("spec") or {}).get("ingressClassName")
        if named is not None and (annotated := meta.annotations(obj).get(_CLASS_ANNOTATION, named)) != named:
            text = "must match `ingressClassName` when both are specified"
            errors.append(field.invalid(Path("annotations", _CLASS_ANNOTATION), annotated, text))
        return errors

    def warnings(self, obj: JSONObject) -> list[str]:
        if (
            _CLASS_ANNOTATION not in meta.annotations(obj)
            or (obj.get("spec") or {}).get("ingressClassName") is not None
        ):
            return []
        return [f"annotation \"{_CLASS_ANNOTATION}\" is deprecated, please use 'spec.ingressClassName' instead"]

    def warnings_on_update(self, new: JSONObject, old: JSONObject) -> list[str]:  # noqa: ARG002 - the base's
        return []


def _check_host(host: str, path: Path) -> list[FieldError]:
    if not host:
        return []
    if packed_ip(host) is not None:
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
    return errors + struct(apiGroup=SUBDOMAIN)(reference, path)


class NetworkPolicyStrategy(Strategy):
    generation_fields = ("spec",)

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors = checks.selector(spec.get("podSelector"), SPEC.child("podSelector"))
        for direction, peers in (("ingress", "from"), ("egress", "to")):
            for rule, path in checks.items(spec, direction, SPEC):
                for port, where in checks.items(rule, "ports", path):
                    errors += _check_policy_port(port, where)
                errors += with_lazy_paths(partial(_check_peers, rule, peers), path)
        kinds = spec.get("policyTypes") or []
        if len(kinds) > 2:
            text = "may not specify more than two policyTypes"
            return [*errors, field.invalid(SPEC.child("policyTypes"), kinds, text)]
        for i, kind in enumerate(kinds):
            errors += checks.one_of(kind, ("Egress", "Ingress"), SPEC.child("policyTypes").index(i))
        return errors

    def warnings(self, obj: JSONObject) -> list[str]:
        found = []
        for direction, peers in (("ingress", "from"), ("egress", "to")):
            for rule, path in checks.items(obj.get("spec") or {}, direction, SPEC):
                found += with_lazy_paths(partial(_peer_warnings, rule, peers), path)
        return found


def _check_peers(rule: JSONObject, name: str, path: Path) -> list[FieldError]:
    return [error for peer, where in checks.items(rule, name, path) for error in _check_peer(peer, where)]


def _peer_warnings(rule: JSONObject, name: str, path: Path) -> list[str]:
    found = []
    for peer, where in checks.items(rule, name, path):
        block, inside = peer.get("ipBlock") or {}, where.child("ipBlock")
        found += cidr_warnings(block.get("cidr") or "", inside.child("cidr"))
        for text, place in checks.strings(block, "except", inside):
            found += cidr_warnings(text, place)
    return found


def _check_policy_port(port: JSONObject, path: Path) -> list[FieldError]:
    errors = struct(protocol=enum(*checks.PROTOCOLS), endPort=PORT)(port, path)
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
    if not (network := block.get("cidr")):
        return [field.required(path.child("cidr"), "")]
    whole = parse_block(network)
    errors = check_block(whole, network, path.child("cidr"))
    if whole is None:
        return errors
    for text, where in checks.strings(block, "except", path):
        inner = parse_block(text)
        errors += check_block(inner, text, where)
        if inner and not is_strict_subset(inner, whole):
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
            errors += _APP_PROTOCOL(port, path)
        return errors + checks.duplicates((path.child("name"), port.get("name") or "") for port, path in ports)

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        return self.check(new) + unchanged(new, old, ("addressType",))

    def changes_generation(self, new: JSONObject, old: JSONObject) -> bool:
        return super().changes_generation(new, old) or meta.labels(new) != meta.labels(old)

    def warnings(self, obj: JSONObject) -> list[str]:
        return ["spec.addressType: FQDN endpoints are deprecated"] if obj.get("addressType") == "FQDN" else []

    def warnings_on_update(self, new: JSONObject, old: JSONObject) -> list[str]:  # noqa: ARG002 - the base's
        return []


def _check_endpoint(entry: JSONObject, kind: str, path: Path) -> list[FieldError]:
    addresses, where = entry.get("addresses") or [], path.child("addresses")
    errors = _ENDPOINT(entry, path)
    if not addresses:
        errors.append(field.required(where))
    elif len(addresses) > _MAX_ADDRESSES:
        errors.append(field.too_many(where, len(addresses), _MAX_ADDRESSES))
    for address, place in checks.strings(entry, "addresses", path):
        if kind == "FQDN":
            errors += _check_domain_name(address, place)
        elif problems := (check_canonical_ip if kind == "IPv6" else check_ip)(address, place):
            errors += problems
        elif (":" in address) != (kind == "IPv6"):
            errors.append(field.invalid(where, address, f"must be an {kind} address"))
        else:
            errors += checks.endpoint_ip(address, place)
    return errors


def _check_domain_name(name: str, path: Path) -> list[FieldError]:
    labels = name.removesuffix(".").split(".")
    if errors := checks.subdomain(".".join(labels), path):
        return errors
    if len(labels) < 2:
        return [field.invalid(path, name, "should be a domain with at least two segments separated by dots")]
    return [error for label in labels for error in LABEL(label, path)]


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
                    errors += _NODE_NAME(entry, where)
            ports = checks.items(subset, "ports", path)
            for port, where in ports:
                if not port.get("name") and len(ports) > 1:
                    errors.append(field.required(where.child("name"), ""))
                errors += checks.label(port.get("name"), where.child("name"))
                errors += checks.port(port.get("port"), where.child("port")) + _APP_PROTOCOL(port, where)
                errors += checks.one_of(port.get("protocol"), checks.PROTOCOLS, where.child("protocol"))
        return errors

    def warnings(self, obj: JSONObject) -> list[str]:
        return [
            text
            for subset, path in checks.items(obj, "subsets", Path())
            for name in ("addresses", "notReadyAddresses")
            for entry, where in checks.items(subset, name, path)
            if ":" in (entry.get("ip") or "")
            for text in ip_warnings(entry["ip"], where.child("ip"))
        ]


class IngressClassStrategy(Strategy):
    generation_fields = ("spec",)
    immutable_spec_fields = ("controller",)

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        controller, path = spec.get("controller") or "", SPEC.child("controller")
        errors = [*max_bytes(250)(controller, path), *checks.domain_prefixed_path(controller, path)]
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
