"""Envoy's matchers, evaluated for one request."""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from ipaddress import ip_address, ip_network
from typing import Any

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.mesh.model.hosts import covers, specificity


class ExplainError(SextantError):
    """A request cannot be explained."""


@dataclass(frozen=True, slots=True)
class SimulatedRequest:
    """A simulated request, as one proxy sees it.

    ``headers`` has lower-case names and includes pseudo-headers such as ``:path``.
    """

    headers: Mapping[str, str]
    port: int
    claims: JSONMapping = field(default_factory=dict)
    address: str = ""
    source_address: str = ""
    principal: str = ""
    server_name: str = ""
    transport: str = "raw_buffer"
    protocols: Sequence[str] = ()
    is_http: bool = True
    """Whether the connection carries HTTP, inside TLS or not."""
    remote_address: str = ""
    """The client's address according to ``X-Forwarded-For``, where that header is trusted."""

    @property
    def path(self) -> str:
        return self.headers[":path"].partition("?")[0]


def _is_text(matcher: JSONMapping, text: object) -> bool:
    if not isinstance(text, str):
        return False
    if "safe_regex" in matcher:
        return Regex(matcher["safe_regex"]["regex"]).fullmatch(text)
    tests: dict[str, Callable[[str, str], bool]] = {
        "exact": str.__eq__,
        "prefix": str.startswith,
        "suffix": str.endswith,
        "contains": str.__contains__,
    }
    fold = str.lower if matcher.get("ignore_case") else str
    return any(test(fold(text), fold(matcher[key])) for key, test in tests.items() if key in matcher)


def _is_named(matcher: JSONMapping, value: str | None) -> bool:
    if value is None and matcher.get("treat_missing_header_as_empty"):
        value = ""
    if "string_match" in matcher:
        return value is not None and _is_text(matcher["string_match"], value) != bool(matcher.get("invert_match"))
    return bool(((value is not None) == matcher.get("present_match", True)) != bool(matcher.get("invert_match")))


def _is_value(matcher: JSONMapping, value: object) -> bool:
    if "or_match" in matcher:
        return any(_is_value(value_matcher, value) for value_matcher in matcher["or_match"]["value_matchers"])
    if "list_match" in matcher:
        return isinstance(value, list) and any(_is_value(matcher["list_match"]["one_of"], element) for element in value)
    return _is_text(matcher.get("string_match", {}), value)


def _is_claim(matcher: JSONMapping, probe: SimulatedRequest) -> bool:
    value: Any = {"payload": probe.claims}
    for step in matcher["path"]:
        value = value.get(step["key"]) if isinstance(value, Mapping) else None
    return _is_value(matcher["value"], value) != bool(matcher.get("invert"))


def _is_within(subnet: JSONMapping, address: str) -> bool:
    try:
        return ip_address(address) in ip_network(f"{subnet['address_prefix']}/{subnet.get('prefix_len', 0)}")
    except ValueError:  # a name whose address is not known here
        return False


def mismatch(match: JSONMapping, probe: SimulatedRequest) -> str:
    """Check the simulated request ``probe`` against an Envoy RouteMatch; return the part that fails, or "" if none."""
    case = {"ignore_case": not match.get("case_sensitive", True)}
    if "path_separated_prefix" in match:
        is_path = _is_text({"prefix": match["path_separated_prefix"] + "/", **case}, probe.path + "/")
    elif "path" in match:
        is_path = _is_text({"exact": match["path"], **case}, probe.path)
    else:
        is_path = _is_text({**match, **case}, probe.headers[":path"] if "prefix" in match else probe.path)
    query = dict(pair.partition("=")[::2] for pair in reversed(probe.headers[":path"].partition("?")[2].split("&")))
    failed = [
        *([] if is_path else ["the path"]),
        *(
            f"header {header['name']}"
            for header in match.get("headers", ())
            if not _is_named(header, probe.headers.get(header["name"].lower()))
        ),
        *(
            f"parameter {query_parameter['name']}"
            for query_parameter in match.get("query_parameters", ())
            if not _is_named(query_parameter, query.get(query_parameter["name"]))
        ),
        *(
            f"claim {matcher['path'][-1]['key']}"
            for matcher in match.get("dynamic_metadata", ())
            if not _is_claim(matcher, probe)
        ),
    ]
    return next(iter(failed), "")


def virtual_host(table: JSONMapping, probe: SimulatedRequest) -> JSONMapping | None:
    name = probe.headers[":authority"].lower()
    if table.get("ignore_port_in_host_matching") and name.rpartition(":")[2].isdecimal():
        name = name.rpartition(":")[0]
    found = {
        specificity(domain): host
        for host in table.get("virtual_hosts", ())
        for domain in host["domains"]
        if covers(domain, name)
    }
    return found[max(found)] if found else None


def inspected(listener: JSONMapping, probe: SimulatedRequest) -> SimulatedRequest:
    """Return a connection as a listener sees it: what none of its listener filters looks for stays unknown."""
    active = {
        one["name"].rpartition(".")[2]
        for one in listener.get("listener_filters", ())
        if not _is_disabled(one.get("filter_disabled", {}), probe.port)
    }
    if ("tls_inspector" if probe.transport == "tls" else "http_inspector") in active:
        return probe
    return replace(probe, transport="raw_buffer", server_name="", protocols=())


def _is_disabled(predicate: JSONMapping, port: int) -> bool:
    if ports := predicate.get("destination_port_range"):
        return bool(ports.get("start", 0) <= port < ports["end"])
    return any(_is_disabled(rule, port) for rule in predicate.get("or_match", {}).get("rules", ()))


def received_by(manager: JSONMapping, probe: SimulatedRequest) -> SimulatedRequest:
    """Return a request after an HTTP connection manager has normalized its path and determined its remote address."""
    path = probe.path
    if manager.get("path_with_escaped_slashes_action") == "UNESCAPE_AND_FORWARD":
        path = re.sub(r"%2[fF]", "/", re.sub(r"%5[cC]", r"\\", path))
    if manager.get("normalize_path"):
        path = _without_dot_segments(re.sub(r"%[0-9a-fA-F]{2}", _unescaped, path).replace("\\", "/"))
    if manager.get("merge_slashes"):
        path = re.sub(r"/+", "/", path)
    forwarded = [text.strip() for text in probe.headers.get("x-forwarded-for", "").split(",") if text.strip()]
    hops = manager.get("xff_num_trusted_hops", 0) + (not manager.get("use_remote_address"))
    headers = {**probe.headers, ":path": path + probe.headers[":path"][len(probe.path) :]}
    if manager.get("use_remote_address") and probe.source_address:
        headers["x-forwarded-for"] = ",".join((*forwarded, probe.source_address))
    return replace(probe, headers=headers, remote_address=forwarded[-hops] if 0 < hops <= len(forwarded) else "")


def _unescaped(escape: re.Match[str]) -> str:
    """Decode a percent-encoded character if RFC 3986 calls it unreserved."""
    character = chr(int(escape[0][1:], 16))
    return character if re.fullmatch(r"[\w.~-]", character, re.ASCII) else escape[0]


def _without_dot_segments(path: str) -> str:
    kept: list[str] = []
    segments = path.split("/")[1:]
    for segment in segments:
        if segment == "..":
            del kept[-1:]
        elif segment != ".":
            kept.append(segment)
    return "/" + "/".join([*kept, ""] if segments[-1:] in (["."], [".."]) else kept)


def filter_chain(listener: JSONMapping, probe: SimulatedRequest) -> JSONMapping | None:
    """Return the listener's filter chain that Envoy would select for the simulated request ``probe``, or None.

    Like Envoy, it narrows the chains by one criterion at a time, without backtracking.
    """
    chains: list[JSONMapping] = listener.get("filter_chains", [])
    for key in ("destination_port", "prefix_ranges", "server_names", "transport_protocol", "application_protocols"):
        ranks = [_fit(key, chain.get("filter_chain_match", {}).get(key), probe) for chain in chains]
        chains = [one for one, rank in zip(chains, ranks, strict=True) if rank == max(0, *ranks)]
    return chains[0] if chains else listener.get("default_filter_chain")


def _fit(key: str, wanted: Any, probe: SimulatedRequest) -> int:
    """Rank how well the request ``probe`` matches ``wanted``, the value of the FilterChainMatch field ``key``.

    The rank is 0 if the field is unset, negative for a mismatch, and higher for a more specific match.
    """
    if not wanted:
        return 0
    match key:
        case "prefix_ranges":
            fits = [1 + allowed.get("prefix_len", 0) for allowed in wanted if _is_within(allowed, probe.address)]
        case "server_names":
            fits = [len(allowed.lstrip("*")) for allowed in wanted if covers(allowed, probe.server_name)]
        case "application_protocols":
            fits = [rank for rank, one in enumerate(reversed(probe.protocols), 1) if one in wanted]
        case _:
            fits = [1] if wanted in (probe.port, probe.transport) else []
    return max(fits, default=-1)


def holds(term: JSONMapping, probe: SimulatedRequest) -> bool:
    """Evaluate an Envoy RBAC principal or permission against a simulated request.

    Raises:
        ExplainError: a patch has added a matcher that is not known here.

    """
    ((kind, value),) = term.items()
    match kind:
        case "any":
            return True
        case "and_ids" | "and_rules" | "or_ids" | "or_rules":
            operator, _, items = kind.partition("_")
            return (all if operator == "and" else any)(holds(matcher, probe) for matcher in value[items])
        case "not_id" | "not_rule":
            return not holds(value, probe)
        case "authenticated":
            return _is_text(value["principal_name"], probe.principal or None)
        case "header":
            return _is_named(value, probe.headers.get(value["name"].lower()))
        case "url_path":
            return _is_text(value["path"], probe.path)
        case "metadata":
            return _is_claim(value, probe)
        case "requested_server_name":
            return _is_text(value, probe.server_name)
        case "destination_port":
            return bool(value == probe.port)
        case "remote_ip":
            return _is_within(value, probe.remote_address or probe.source_address)
        case "destination_ip" | "direct_remote_ip":
            return _is_within(value, probe.address if kind == "destination_ip" else probe.source_address)
    raise ExplainError(f"the RBAC matcher {kind} cannot be evaluated")
