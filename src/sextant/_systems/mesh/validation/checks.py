"""Validation of a single object, against its schema and against further rules."""

import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from ipaddress import ip_address, ip_network
from math import isqrt
from typing import Any, Final

import orjson

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.foundation.formats.regex import Regex
from sextant._shared.kube.apimachinery.cel.syntax import parse
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._systems.mesh.generate.authz import policies
from sextant._systems.mesh.generate.envoy import seconds
from sextant._systems.mesh.generate.envoyfilters import MESSAGES
from sextant._systems.mesh.generate.virtual_service_routes import (
    GRPC_CODES,
    REDIRECT_CODES,
    RouteContext,
    http_routes,
    routed_claims,
)
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.hosts import generalizations
from sextant._systems.mesh.model.kinds import CUSTOM_KINDS, GATEWAY_API, ISTIO_KINDS
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.services import PROTOCOLS
from sextant._systems.mesh.model.sidecar_scope import MAX_EXPANDED_BYTES, MESH_GATEWAY, expanded_bytes
from sextant._systems.mesh.model.workloads import Workload
from sextant._systems.mesh.validation.fail_closed import stand_in
from sextant._systems.mesh.validation.schemas import broken_rules, fields_of, schema_of, unknown_fields
from sextant._systems.mesh.validation.unsupported import refusals
from sextant._systems.mesh.xds.documents import message

MAX_BYTES: Final = 1 << 20
MAX_REGEX: Final = 1024
_HOST: Final = re.compile(r"\*|(\*[.-]?)?[\w-]+(\.[\w-]+)*\.?|[0-9a-fA-F:]+", re.ASCII)
_HEADER: Final = re.compile(r"[!#$%&'*+.^`|~\w-]+", re.ASCII)
_RETRY_ON: Final = re.compile(
    r"[1-5][0-9][0-9]|5xx|gateway-error|reset(-before-request)?|connect-failure|refused-stream|envoy-ratelimited|cancelled"
    r"|retriable-(4xx|status-codes|headers)|deadline-exceeded|internal|resource-exhausted|unavailable|http3-post-connect-failure"
)
_DURATIONS: Final = frozenset(
    {"backendRequest", "backoff", "baseEjectionTime", "connectTimeout", "duration", "fixedDelay", "idleTimeout"}
    | {
        "interval",
        "maxAge",
        "maxConnectionDuration",
        "perTryTimeout",
        "request",
        "time",
        "timeout",
        "ttl",
        "warmupDurationSecs",
    }
)
_LIMITS: Final = {
    **dict.fromkeys(("number", "port", "targetPort"), (0, 65535)),
    **dict.fromkeys(("httpStatus", "status"), (200, 599)),
    **dict.fromkeys(("value", "percent", "mirrorPercent", "maxEjectionPercent", "minHealthPercent"), (0, 100)),
}
_KEY_MEMBERS: Final = {"RSA": ("n", "e"), "EC": ("x", "y"), "OKP": ("crv", "x"), "oct": ("k",)}
_TARGET_KINDS: Final = ("Gateway", "GatewayClass")
_MAX_MAGLEV: Final = 5_000_011


def _malformations(config: Config) -> list[str]:
    if (size := len(orjson.dumps(config.spec))) > MAX_BYTES:
        return [f"spec: {size} bytes are more than the {MAX_BYTES} allowed"]
    return [f"{problem.field}: {problem.body}" for problem in schema_of(config.kind).validate({"spec": config.spec})]


def problems(config: Config) -> list[str]:
    """Validate an object and return its errors, each as ``PATH: REASON``."""
    if config.kind not in CUSTOM_KINDS:
        return []
    if found := _malformations(config):
        return found
    if found := list(refusals(config)):
        return found
    for path, name, value in fields_of(config):
        found += _failure(path, _check_value, name, value)
        if config.kind in ISTIO_KINDS:
            found += _failure(path, _check_istio_value, name, value)
    return found or list(_CHECKS[config.kind](config) if config.kind in _CHECKS else ())


def file_problems(config: Config) -> list[str]:
    """Validate an object read from a file and return its errors.

    In addition to the usual validation, it runs the checks of an API server: unknown fields and CEL rules.
    """
    return unknown_fields(config) or problems(config) or list(broken_rules(config))


def admit(world: World, config: Config, *, is_strict: bool = False) -> Sequence[str]:
    """Validate an object and add it to the mesh's configuration store. Returns the errors, if any.

    For an invalid object, the errors are recorded and its last valid version is kept. With ``is_strict``, unknown
    fields and CEL rules are checked too, as an API server would.
    """
    found = file_problems(config) if is_strict else problems(config)
    world.rejected.pop(config.key, None)
    if not found:
        world.put(config)
        return found
    world.rejected[config.key] = config, found
    if world.peek(*config.key) is None or config.key in world.stand_ins:
        world.remove(config.key)
        if spec := stand_in(config.kind, config.spec, lambda one: not file_problems(replace(config, spec=one))):
            world.put(replace(config, spec=spec))
            world.stand_ins.add(config.key)
    return found


def _failure(path: str, check: Callable[..., object], *arguments: Any, **options: Any) -> list[str]:
    try:
        check(*arguments, **options)
    except (ValueError, SextantError) as error:
        return [f"{path}: {error}"]
    return []


def _require(holds: object, reason: str) -> None:
    if not holds:
        raise ValueError(reason)


def _check_regex(pattern: str) -> None:
    _require(0 < len(pattern) <= MAX_REGEX, f"a regex must have 1 to {MAX_REGEX} characters, not {len(pattern)}")
    Regex(pattern)


def _check_value(name: str, value: Any) -> None:
    match name, value:
        case _, int() | float() if name != "priority":
            least, most = _LIMITS.get(name, (0, 2**32 - 1))
            _require(least <= value <= most, f"{value} is not in the range {least}..{most}")
        case ("regex" | "match", str()) if (name, value) != ("regex", "*"):
            _check_regex(value)
        case _, {"type": "RegularExpression"}:
            for key in value.keys() & {"value", "service", "method"}:
                _check_regex(value[key])
        case ("host" | "sniHosts", str()):
            _check_host(value)
        case ("destinationSubnets" | "addresses", str()):
            ip_network(value, strict=False)
        case "bind", str():
            ip_address(value)
        case "selector", {"matchExpressions": list()}:
            selector_from_label_selector(value)
        case ("requestHeaderModifier" | "responseHeaderModifier", dict()):
            for entry in (
                *value.get("set", ()),
                *value.get("add", ()),
                *({"name": key} for key in value.get("remove", ())),
            ):
                _check_header(entry["name"], entry.get("value", "").replace("%", ""))
        case ("request" | "response", dict()):
            for key, text in (value.get("set", {}) | value.get("add", {})).items():
                _check_header("x" if name == "request" and key.lower() in ("host", ":authority") else key, text)
            for key in value.get("remove", ()):
                _check_header(key, "")
        case _, str() if name in _DURATIONS:
            _require(seconds(value) >= 0, f"the duration {value} is negative")


def _check_istio_value(name: str, value: Any) -> None:
    match name, value:
        case "exportTo", str():
            _require(re.fullmatch(r"[*.~]|[a-z0-9-]{1,63}", value), f"{value!r} is not *, ., ~ or a namespace")
        case ("targetRef" | "targetRefs", {"kind": kind}):
            _require(kind in _TARGET_KINDS, f"the kind {kind} is not one of {', '.join(_TARGET_KINDS)}")
            _require(value.get("group") in (None, "", GATEWAY_API), f"the group must be {GATEWAY_API}")
        case "proxyVersion", str() if value:
            _check_regex(value)
        case "expression", str() if value:
            parse(value)
        case "allowOrigins", dict():
            _require(any(value.values()), "an origin must not be empty")
        case "sniHosts", str():
            _check_server_name(value)
        case "tableSize", int() if value:
            is_prime = 1 < value <= _MAX_MAGLEV and all(value % divisor for divisor in range(2, isqrt(value) + 1))
            _require(is_prime, f"{value} is not a prime number of at most {_MAX_MAGLEV}")
        case "redirect", dict():
            _require(value.keys() - {"redirectCode"}, "redirect must specify URI, authority, scheme, or port")
            _require(not {"uri", "prefixRewrite"} <= value.keys(), "redirect takes either uri or prefixRewrite")
        case "localityLbSetting", {"distribute": [_, *_]}:
            _require(not (value.get("failover") or value.get("failoverPriority")), "distribute excludes failover")
        case "outboundTrafficPolicy", {"egressProxy": proxy}:
            _require(value.get("mode") == "ALLOW_ANY" and proxy.get("port"), "egressProxy needs ALLOW_ANY and a port")
        case ("fromHeaders", {"name": header}) | ("outputPayloadToHeader", header) if header:
            _require(_HEADER.fullmatch(header), f"{header!r} is not the name of a header")


def _check_server_name(name: str) -> None:
    """Reject partial wildcards in a server name, which would make Envoy reject the whole shared listener."""
    _require(not re.match(r"\*[^.]", name), f"the partial wildcard {name!r} is not allowed with TLS")


def _check_host(host: str) -> None:
    _require(
        len(host) <= 255 and _HOST.fullmatch(host),
        f"{host[:255]!r} is not a domain name with at most a leading wildcard",
    )


def _check_header(name: str, value: str) -> None:
    _require(_HEADER.fullmatch(name) and name.lower() != "host", f"header {name!r} cannot be changed")
    _require(not re.search(r"[\0\r\n]", value), f"the value of header {name!r} has a control character")
    _require(value.count("%") % 2 == 0, f"the value of header {name!r} has a single %; write %% for the character")


def _duplicates(path: str, values: Sequence[object]) -> Iterator[str]:
    return (f"{path}: duplicate {value!r}" for value, count in Counter(values).items() if count > 1)


def _hosts(path: str, hosts: Sequence[str], *, is_scoped: bool = False) -> Iterator[str]:
    if not hosts:
        yield f"{path}: at least one host is required"
    for host in hosts:
        yield from _failure(path, _check_host, host.split("/", 1)[-1] if is_scoped else host)
    yield from _duplicates(path, [host.lower() for host in hosts])


def _virtual_service(config: Config) -> Iterator[str]:
    spec, hosts = config.spec, config.spec.get("hosts", ())
    found = list(_hosts("spec.hosts", hosts)) if hosts or spec.keys() & {"gateways", "tcp", "tls"} else []
    if "*" in hosts and MESH_GATEWAY in (spec.get("gateways") or [MESH_GATEWAY]):
        found.append("spec.hosts: wildcard host * is not allowed for virtual services bound to the mesh gateway")
    found = found or list(_overlaps(config))
    rules = [
        (section, index, rule) for section in ("http", "tls", "tcp") for index, rule in enumerate(spec.get(section, ()))
    ]
    for section, index, rule in rules:
        found += _failure(f"spec.{section}[{index}]", _check_rule, rule, is_delegate=not hosts)
    if (size := expanded_bytes(World(), config)) > MAX_EXPANDED_BYTES:
        found.append(
            f"spec.http: {size} bytes for all hosts and matches are more than the {MAX_EXPANDED_BYTES} allowed"
        )
    if hosts and set(spec.get("gateways") or [MESH_GATEWAY]) == {MESH_GATEWAY} and routed_claims(config):
        found.append("spec.http: routing by JWT claims is supported only for gateways, as sidecars do not read tokens")
    if not rules:
        found.append("spec: http, tcp or tls must be provided in virtual service")
    yield from found or _failure(
        "spec.http", message, "VirtualHost", {"routes": http_routes(RouteContext(World(), Workload(), 80), config)}
    )


def _overlaps(config: Config) -> Iterator[str]:
    """Yield errors for a VirtualService's overlapping hosts, and for ``sniHosts`` that its hosts do not cover."""
    hosts = dict.fromkeys(host.lower() for host in config.spec.get("hosts", ()))
    for host in hosts:
        wider = (pattern for pattern in generalizations(host) if pattern != host and pattern in hosts)
        yield from (f"spec.hosts: duplicate hosts in virtual service: {pattern} & {host}" for pattern in wider)
    for index, rule in enumerate(config.spec.get("tls", ())):
        for match in rule.get("match") or [{}]:
            if not match.get("sniHosts"):
                yield f"spec.tls[{index}]: TLS match must have at least one SNI host"
            for name in match.get("sniHosts", ()):
                if hosts.keys().isdisjoint(generalizations(name.lower())):
                    yield f"spec.tls[{index}]: SNI host {name!r} is not a subset of any of the virtual service hosts"


def _check_rule(rule: JSONMapping, *, is_delegate: bool) -> None:
    actions = [key for key in ("route", "redirect", "directResponse", "delegate") if key in rule]
    _require(
        len(actions) == 1 and rule[actions[0]],
        "exactly one of route, redirect, directResponse and delegate is required",
    )
    _require(not (is_delegate and "delegate" in rule), "a delegate cannot delegate in turn")
    weights = [destination.get("weight", 0) for destination in rule.get("route", ())]
    _require(len(weights) < 2 or 0 < sum(weights) < 2**32, f"total destination weight = {sum(weights)}")
    _require("route" in rule or "delegate" in rule or "rewrite" not in rule, "rewrite needs a route")
    rewrite = rule.get("rewrite", {})
    _require(
        "uriRegexRewrite" not in rewrite or ("uri" not in rewrite and "match" in rewrite["uriRegexRewrite"]),
        "rewrite takes either uri, or uriRegexRewrite with a match",
    )
    code = rule.get("redirect", {}).get("redirectCode") or 301
    _require(code in REDIRECT_CODES, f"redirectCode {code} is not one of {list(REDIRECT_CODES)}")
    for word in filter(None, rule.get("retries", {}).get("retryOn", "").split(",")):
        _require(_RETRY_ON.fullmatch(word.strip()), f"{word!r} is not a valid retryOn policy")
    for name, fault in rule.get("fault", {}).items():
        _require(name != "delay" or seconds(fault.get("fixedDelay", "0s")), "a delay needs fixedDelay")
        _require(
            name != "abort" or "httpStatus" in fault or fault.get("grpcStatus") in GRPC_CODES,
            "an abort needs httpStatus, or a grpcStatus such as UNAVAILABLE",
        )


def _destination_rule(config: Config) -> Iterator[str]:
    names = [subset["name"] for subset in config.spec.get("subsets", ())]
    yield from _duplicates("spec.subsets", names)
    yield from (
        f"spec.subsets: name {name!r} is not a DNS label"
        for name in names
        if not re.fullmatch(r"[a-zA-Z0-9-]{1,63}", name)
    )
    for path, name, value in fields_of(config):
        if (
            name == "tls"
            and value.get("mode") == "MUTUAL"
            and not (value.get("credentialName") or {"clientCertificate", "privateKey"} <= value.keys())
        ):
            yield f"{path}: MUTUAL needs credentialName, or clientCertificate and privateKey"
        elif name == "distribute" and (total := sum(value.get("to", {}).values())) != 100:
            yield f"{path}: total locality weight {total} != 100"


def _check_port(port: JSONMapping) -> None:
    _require(port.get("number"), "a port number is required")
    _require(
        (port.get("protocol") or "tcp").lower() in PROTOCOLS,
        f"invalid protocol {port.get('protocol')!r}; supported are HTTP, HTTP2, GRPC, HTTPS, TLS, TCP",
    )


def _check_server(server: JSONMapping) -> None:
    _check_port(server["port"])
    tls, is_secure = server.get("tls", {}), server["port"].get("protocol", "").upper() in ("HTTPS", "TLS")
    mode = tls.get("mode", "PASSTHROUGH")
    _require(not is_secure or "tls" in server, "server must have TLS settings for HTTPS/TLS protocols")
    _require(is_secure or mode == "PASSTHROUGH", "server cannot have TLS settings for plain text ports")
    _require(mode != "AUTO_PASSTHROUGH", "AUTO_PASSTHROUGH is not supported")
    for host in server.get("hosts", ()) if mode != "PASSTHROUGH" else ():
        _check_server_name(host.rpartition("/")[2])
    own = ("credentialName", "credentialNames", "serverCertificate", "tlsCertificates", "caCertificates")
    _require(mode != "ISTIO_MUTUAL" or not any(map(tls.get, own)), "ISTIO_MUTUAL TLS takes no certificates of its own")
    _require(mode != "SIMPLE" or not tls.get("caCrl"), "CRL is not supported with SIMPLE TLS")
    if mode not in ("PASSTHROUGH", "ISTIO_MUTUAL") and not (tls.get("credentialName") or tls.get("credentialNames")):
        has_files = all(
            {"serverCertificate", "privateKey"} <= tls_certificate.keys()
            for tls_certificate in tls.get("tlsCertificates") or [tls]
        )
        _require(has_files, f"{mode} TLS needs credentialName, or serverCertificate and privateKey")
        _require(
            mode == "SIMPLE" or tls.keys() & {"caCertificates", "caCertCredentialName"},
            f"{mode} TLS needs a client CA bundle",
        )


def _gateway(config: Config) -> Iterator[str]:
    servers = config.spec.get("servers", ())
    if not servers:
        yield "spec.servers: gateway must have at least one server"
    for index, server in enumerate(servers):
        yield from _hosts(f"spec.servers[{index}].hosts", server["hosts"], is_scoped=True)
        yield from _failure(f"spec.servers[{index}]", _check_server, server)
    yield from _duplicates("spec.servers[].port.name", [server["port"]["name"] for server in servers])


def _service_entry(config: Config) -> Iterator[str]:
    spec, resolution = config.spec, config.spec.get("resolution", "NONE")
    yield from _hosts("spec.hosts", spec["hosts"])
    for key in ("name", "number"):
        yield from _duplicates(f"spec.ports[].{key}", [port[key] for port in spec.get("ports", ())])
    for index, port in enumerate(spec.get("ports", ())):
        yield from _failure(f"spec.ports[{index}]", _check_port, port)
    for index, address in enumerate(endpoint.get("address", "") for endpoint in spec.get("endpoints", ())):
        if not address.startswith("unix://"):
            yield from _failure(
                f"spec.endpoints[{index}].address", _check_host if "DNS" in resolution else ip_address, address
            )
    if resolution == "DYNAMIC_DNS":
        yield "spec.resolution: DYNAMIC_DNS is not supported"
    elif "DNS" in resolution and not spec.get("endpoints") and any("*" in host for host in spec["hosts"]):
        yield "spec.hosts: hosts must be FQDN if no endpoints are provided for resolution mode DNS"


def _check_ingress(ingress: JSONMapping) -> None:
    _check_port(ingress["port"])
    endpoint = ingress.get("defaultEndpoint", "")
    is_local = re.fullmatch(r"|unix://.+|(127\.0\.0\.1|0\.0\.0\.0|\[::1\]|):[0-9]{1,5}", endpoint)
    _require(is_local, f"defaultEndpoint {endpoint!r} is not 127.0.0.1:PORT, 0.0.0.0:PORT or unix://PATH")
    _require(endpoint or ingress.get("captureMode") != "NONE", "without capture a defaultEndpoint is required")
    if "tls" in ingress:
        _require(ingress["tls"].get("mode") in ("SIMPLE", "MUTUAL"), "the TLS mode must be SIMPLE or MUTUAL")
        _require(
            not any("credentialname" in key.lower() for key in ingress["tls"]), "credentialName is not supported here"
        )
        _check_server(ingress)


def _sidecar(config: Config) -> Iterator[str]:
    for index, ingress in enumerate(config.spec.get("ingress", ())):
        yield from _failure(f"spec.ingress[{index}]", _check_ingress, ingress)
    for index, egress in enumerate(config.spec.get("egress", ())):
        path = f"spec.egress[{index}]"
        yield from _hosts(f"{path}.hosts", egress["hosts"], is_scoped=True)
        yield from (
            f"{path}.hosts: {host!r} is not of the form namespace/dnsName"
            for host in egress["hosts"]
            if "/" not in host
        )
        yield from _failure(path, _check_port, egress["port"]) if "port" in egress else ()


def _authorization(config: Config) -> Iterator[str]:
    if config.spec.get("action") in ("DENY", "CUSTOM") and not config.spec.get("rules"):
        yield f"spec.rules: {config.spec['action']} without rules is never triggered; the rule {{}} matches everything"
    if (config.spec.get("action") == "CUSTOM") != bool(config.spec.get("provider", {}).get("name")):
        yield "spec.provider: the action CUSTOM needs a provider, and no other takes one"
    for path, name, value in fields_of(config):
        if name in ("from", "to", "source", "operation", "when") and not any(
            one for key, one in value.items() if key != "key"
        ):
            yield f"{path}: must not be empty"
    for index, rule in enumerate(config.spec.get("rules", ())):
        yield from (f"spec.rules[{index}].{key}: must not be empty" for key in ("from", "to") if rule.get(key) == [])
    size = sum(
        len(orjson.dumps(rule.get("when", ()))) * max(len(rule.get(key, ())) for key in ("from", "to"))
        for rule in config.spec.get("rules", ())
    )
    if size > MAX_BYTES:
        yield (
            f"spec.rules: {size} bytes of conditions for all sources and operations are more than the {MAX_BYTES} "
            f"allowed"
        )
    else:
        yield from _failure("spec.rules", policies, World(), config, is_http=True)


def check_key_set(text: str | bytes) -> None:
    """Raise ``ValueError`` unless the text is a JWKS with a key, as Envoy would otherwise reject the listener."""
    match orjson.loads(text):
        case {"keys": list(keys)} if any(map(_is_key, keys)):
            return
    raise ValueError("not a JSON Web Key Set with a complete key")


def _is_key(key: Any) -> bool:
    members = _KEY_MEMBERS.get(str(key.get("kty")), ()) if isinstance(key, dict) else ()
    return bool(members) and all(isinstance(key.get(name), str) and key[name] for name in members)


def _request_authentication(config: Config) -> Iterator[str]:
    for index, rule in enumerate(config.spec.get("jwtRules", ())):
        if not any(map(rule.get, ("issuer", "jwks", "jwksUri", "jwks_uri"))):
            yield f"spec.jwtRules[{index}]: issuer or jwksUri must be non-empty string"
        yield from _failure(f"spec.jwtRules[{index}].jwks", check_key_set, rule["jwks"]) if rule.get("jwks") else ()


def _peer_authentication(config: Config) -> Iterator[str]:
    for port in config.spec.get("portLevelMtls", ()):
        if not (config.selector and re.fullmatch(r"[1-9][0-9]{0,4}", port) and int(port) <= 65535):
            yield f"spec.portLevelMtls[{port}]: needs a selector and a port in the range 1..65535"


def _check_patch(patch: JSONMapping) -> None:
    change = patch.get("patch", {})
    _require(patch.get("applyTo") in MESSAGES, f"applyTo {patch.get('applyTo')} is not one of {', '.join(MESSAGES)}")
    _require(change.get("operation", "INVALID") != "INVALID", "an operation is required")
    _require(change["operation"] == "REMOVE" or change.get("value"), "a value is required")
    value = message(MESSAGES[patch["applyTo"]], change.get("value", {}))
    is_new = change["operation"] not in ("REMOVE", "MERGE", "MERGE_AND_REPLACE_LIST")
    _require(value.name or not is_new or patch["applyTo"] in ("FILTER_CHAIN", "HTTP_ROUTE"), "the value needs a name")


def _envoy_filter(config: Config) -> Iterator[str]:
    for index, patch in enumerate(config.spec.get("configPatches", ())):
        yield from _failure(f"spec.configPatches[{index}]", _check_patch, patch)


_CHECKS: Final[dict[str, Callable[[Config], Iterator[str]]]] = {
    "VirtualService": _virtual_service,
    "DestinationRule": _destination_rule,
    "Gateway": _gateway,
    "ServiceEntry": _service_entry,
    "Sidecar": _sidecar,
    "AuthorizationPolicy": _authorization,
    "RequestAuthentication": _request_authentication,
    "PeerAuthentication": _peer_authentication,
    "EnvoyFilter": _envoy_filter,
}
