"""Splits the route of an Ingress's path between its backend and its canary's."""

import re
from base64 import b64encode
from collections.abc import Iterator
from typing import Final

from sextant._shared.wire.urls import is_ip_address
from sextant._systems.mesh.generate.envoy import regex
from sextant._systems.mesh.generate.schema import ClusterWeight, HeaderMatcher, Route
from sextant._systems.mesh.model.canaries import canary_of
from sextant._systems.mesh.model.canary_annotations import CanaryRules
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.endpoints import endpoints_of
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.ingress_annotations import annotations_of
from sextant._systems.mesh.model.ingress_backends import destination, subset_name
from sextant._systems.mesh.model.ingress_paths import IngressPath
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.service_registry import services_named
from sextant._systems.mesh.model.services import cluster_name

_ADDRESS_TAG: Final = b"\x0a"
_EXPIRY_TAG: Final = b"\x10"
_ENDPOINTS_PER_PATTERN: Final = 100  # keeps a pattern below the size that a proxy allows


def with_canary(world: World, ingress: Config, path: IngressPath, route: Route) -> list[Route]:
    """Return the routes that replace a path's ``route``. As in ingress-nginx, a canary without endpoints gets none."""
    if (canary := canary_of(world, ingress, path)) is None:
        return [route]
    host, port = destination(world, ingress, canary[1].backend)
    if not _has_endpoints(world, host, port):
        return [route]
    annotations = annotations_of(world, ingress)
    rules = annotations_of(world, canary[0]).canary
    cluster = cluster_name(host, port, subset_name(annotations))
    sides: dict[str, Route] = {"always": route | {"route": route["route"] | {"cluster": cluster}}, "never": route}
    choices: list[tuple[HeaderMatcher, str]] = []
    if cookie := annotations.session_cookie:  # in ingress-nginx a session precedes every rule
        backends = {"never": destination(world, ingress, path.backend), "always": (host, port)}
        for side, backend in backends.items():
            choices += ((header, side) for header in _by_session(world, cookie.name, *backend))
    choices += _choices(rules)
    if 0 < rules.weight < rules.total:
        rest = _weighted(route, cluster, rules)
    else:
        rest = sides["always" if rules.weight else "never"]
    match = route["match"]
    chosen = [
        sides[side] | {"match": match | {"headers": [*match.get("headers", ()), header]}} for header, side in choices
    ]
    return [*chosen, rest]


@derived
def _has_endpoints(world: World, host: str, port: int) -> bool:
    services = services_named(world, host, world.settings.root_namespace)
    return any(service.port(port) and endpoints_of(world, service) for service in services)


def _choices(rules: CanaryRules) -> Iterator[tuple[HeaderMatcher, str]]:
    """Yield the headers that send a request ``always`` or ``never`` to the canary, in their order."""
    if rules.header and rules.header_value:
        yield {"name": rules.header, "string_match": {"exact": rules.header_value}}, "always"
    elif rules.header and rules.header_pattern:
        yield {"name": rules.header, "string_match": regex(rules.header_pattern)}, "always"
    elif rules.header:
        for side in ("always", "never"):
            yield {"name": rules.header, "string_match": {"exact": side}}, side
    if rules.cookie:
        yield from _by_cookie(rules.cookie)


def _by_cookie(name: str) -> Iterator[tuple[HeaderMatcher, str]]:
    for side in ("always", "never"):
        # as in "theme=dark; beta=always"
        yield {"name": "cookie", "string_match": regex(rf"(?:.*[;,] *)?{re.escape(name)}={side}(?:[;,].*)?")}, side


def _by_session(world: World, name: str, host: str, port: int) -> Iterator[HeaderMatcher]:
    """Match the session cookies that name an endpoint of a backend. Envoy itself reads them only after routing."""
    values = [
        _session_pattern(endpoint.address, endpoint.ports[service_port.name])
        for service in services_named(world, host, world.settings.root_namespace)
        if (service_port := service.port(port))
        for endpoint in endpoints_of(world, service)
        if service_port.name in endpoint.ports and is_ip_address(endpoint.address)
    ]
    for start in range(0, len(values), _ENDPOINTS_PER_PATTERN):
        alternatives = "|".join(values[start : start + _ENDPOINTS_PER_PATTERN])
        # as in 'theme=dark; INGRESSCOOKIE="CgwxMC44OC4wLjI6ODA="'
        yield {"name": "cookie", "string_match": regex(rf'(?:.*[;,] *)?{re.escape(name)}="?(?:{alternatives}).*')}


def _session_pattern(address: str, port: int) -> str:
    """Return a pattern for the start of Envoy's cookie: a protobuf of the endpoint and maybe an expiry, in base64."""
    endpoint = f"[{address}]:{port}" if ":" in address else f"{address}:{port}"
    lasting = _ADDRESS_TAG + bytes([len(endpoint)]) + endpoint.encode()
    expiring = lasting + _EXPIRY_TAG
    known_digits = len(expiring) * 8 // 6  # the next one has bits of the expiry
    starts = b64encode(lasting), b64encode(expiring)[:known_digits]
    return "|".join(re.escape(start.decode()) for start in starts)


def _weighted(route: Route, cluster: str, rules: CanaryRules) -> Route:
    action = route["route"].copy()
    targets: list[ClusterWeight] = [
        {"name": cluster, "weight": rules.weight},
        {"name": action.pop("cluster"), "weight": rules.total - rules.weight},
    ]
    action["weighted_clusters"] = {"clusters": targets}
    return route | {"route": action}
