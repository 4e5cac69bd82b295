"""Applies the header directives of an Ingress's annotations to its Envoy routes."""

import re
from collections.abc import Sequence

from sextant._systems.mesh.generate.envoy import header_values
from sextant._systems.mesh.generate.schema import HeaderValueOption, Route
from sextant._systems.mesh.model.ingress_annotations import Annotations
from sextant._systems.mesh.model.snippets import VARIABLE, Header, source_header


def with_headers(route: Route, annotations: Annotations, host: str) -> Route:
    """Return a route that also changes the headers that the annotations name. ``host`` is its rule's."""
    route = route.copy()
    if headers := annotations.response_headers:
        added, removed = _changes(route.get("response_headers_to_add") or (), headers, host)
        route["response_headers_to_add"] = added
        route["response_headers_to_remove"] = [*(route.get("response_headers_to_remove") or ()), *removed]
    if (action := route.get("route")) is None:
        return route
    if headers := annotations.request_headers:
        added, removed = _changes(route.get("request_headers_to_add") or (), headers, host)
        route["request_headers_to_add"] = added
        route["request_headers_to_remove"] = [*(route.get("request_headers_to_remove") or ()), *removed]
    if annotations.backend_host:
        route["route"] = action | {"host_rewrite_literal": annotations.backend_host}
    return route


def _changes(
    present: Sequence[HeaderValueOption], headers: Sequence[Header], host: str
) -> tuple[list[HeaderValueOption], list[str]]:
    """Return the headers to add and those to remove first.

    Envoy skips a value that turns out empty, which would leave the sender's own. So one with variables is removed too.
    """
    added, removed = list(present), []
    for name, value, appends in headers:
        if not appends:
            added = [option for option in added if option["header"]["key"] != name]
            removed += [name] if not value or VARIABLE.search(value) else []
        if value:
            added += header_values([(name, _in_envoys_format(value, host))], append=appends)
    return added, removed


def _in_envoys_format(value: str, host: str) -> str:
    def command(match: re.Match[str]) -> str:
        name = match[1] or match[2]
        if name == "remote_addr":
            return "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"
        return host if name == "host" and "*" not in host else f"%REQ({source_header(name)})%"

    return VARIABLE.sub(command, value.replace("%", "%%"))
