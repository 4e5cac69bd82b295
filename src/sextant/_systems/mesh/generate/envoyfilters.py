"""EnvoyFilter: patches of the generated configuration."""

from collections.abc import Callable, Iterator, Sequence
from operator import itemgetter
from typing import Any, Final

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.mesh.generate.anchors import add_anchors, class_position, remove_anchors
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.policies import applying_to
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.workloads import ROUTER, Workload
from sextant._systems.mesh.xds.documents import document_of, message, resource
from sextant._systems.mesh.xds.resources import CLUSTER, EXTENSION, LISTENER, ROUTES, Resource

MESSAGES: Final = {
    "CLUSTER": "Cluster",
    "LISTENER": "Listener",
    "LISTENER_FILTER": "envoy.config.listener.v3.ListenerFilter",
    "FILTER_CHAIN": "envoy.config.listener.v3.FilterChain",
    "NETWORK_FILTER": "envoy.config.listener.v3.Filter",
    "HTTP_FILTER": "envoy.extensions.filters.network.http_connection_manager.v3.HttpFilter",
    "ROUTE_CONFIGURATION": "RouteConfiguration",
    "VIRTUAL_HOST": "VirtualHost",
    "HTTP_ROUTE": "envoy.config.route.v3.Route",
    "EXTENSION_CONFIG": "TypedExtensionConfig",
}
_WHOLE: Final = {"CLUSTER": CLUSTER, "LISTENER": LISTENER, "EXTENSION_CONFIG": EXTENSION}
_OF_ROUTES: Final = ("ROUTE_CONFIGURATION", "VIRTUAL_HOST", "HTTP_ROUTE")
_FILTERS: Final = ("LISTENER_FILTER", "NETWORK_FILTER", "HTTP_FILTER")
ISTIO_VERSION: Final = "1.32.0"
"""The release of Istio that has this version of Envoy: a proxy's version, unless its node metadata names another."""
_LEVELS: Final = (*_OF_ROUTES, "LISTENER", "LISTENER_FILTER", "FILTER_CHAIN", "NETWORK_FILTER", "HTTP_FILTER")
_VIRTUAL_LISTENERS: Final = ("virtualInbound", "virtualOutbound")
PatchRef = tuple[Config, int]
"""An EnvoyFilter, and the index of one of its ``configPatches``."""
type OwnPorts = tuple[tuple[str, int, int], ...]
"""The host, port and target port of the services that select a proxy."""
type _Place = tuple[list[JSONObject], Callable[[JSONObject], bool]]
"""A list that a patch modifies, and a predicate for the items that it matches."""


@derived
def patches_for(world: World, proxy: Workload) -> tuple[PatchRef, ...]:
    """Return the patches that apply to a proxy, in the order in which Istio applies them."""
    configs = sorted(applying_to(world, "EnvoyFilter", proxy), key=lambda config: config.spec.get("priority", 0))
    found = [
        (_phase(patch), (config, index))
        for config in configs
        for index, patch in enumerate(config.spec.get("configPatches", ()))
        if _is_for(world, proxy, patch.get("match", {}).get("proxy", {}))
    ]
    return tuple(ref for _, ref in sorted(found, key=itemgetter(0)))


@derived
def merged(_world: World, refs: tuple[PatchRef, ...]) -> Config:
    """Return one EnvoyFilter with these patches. Proxies with equal patches get the same object, and share results."""
    patches = [config.spec["configPatches"][index] for config, index in refs]
    return Config("EnvoyFilter", "", str(hash(refs)), {"configPatches": patches})


def _is_for(world: World, proxy: Workload, wanted: JSONMapping) -> bool:
    if not wanted:
        return True
    metadata = {
        "CLUSTER_ID": "Kubernetes",
        "ISTIO_VERSION": ISTIO_VERSION,
        "MESH_ID": world.settings.trust_domain,
        "WORKLOAD_NAME": proxy.owner,
        **dict(proxy.metadata_items),
        "NAMESPACE": proxy.namespace,
        "SERVICE_ACCOUNT": proxy.service_account,
    }
    is_version = Regex(wanted.get("proxyVersion", "")).search(metadata["ISTIO_VERSION"])
    return is_version and wanted.get("metadata", {}).items() <= metadata.items()


def _phase(patch: JSONMapping) -> tuple[int, int]:
    """Sort key: containers are patched before their contents, and what is added to a container is left as it is.

    Filters are merged into after all insertions, and routes before.
    """
    level, operation = patch["applyTo"], _operation(patch)
    if (level, operation) == ("VIRTUAL_HOST", "ADD"):
        return _LEVELS.index("HTTP_ROUTE"), 2
    if level not in _LEVELS or (level, operation) == ("FILTER_CHAIN", "ADD"):
        return len(_LEVELS), 0
    if level == "HTTP_ROUTE":
        return _LEVELS.index(level), operation.startswith(("ADD", "INSERT"))
    return _LEVELS.index(level), level in ("NETWORK_FILTER", "HTTP_FILTER") and operation.startswith("MERGE")


@derived
def additions(_world: World, config: Config, proxy_type: str, type_url: str) -> Sequence[Resource]:
    return [
        resource(MESSAGES[patch["applyTo"]], patch["patch"]["value"])
        for patch in config.spec.get("configPatches", ())
        if is_addition(patch) and _WHOLE[patch["applyTo"]] == type_url
        if _context(patch) == "ANY" or (_context(patch) == "GATEWAY") == (proxy_type == ROUTER)
    ]


@derived
def patched(
    _world: World, config: Config, proxy_type: str, original: Resource, own: OwnPorts
) -> tuple[Sequence[Resource], frozenset[int]]:
    """Apply the EnvoyFilter ``config`` to the xDS resource ``original``.

    ``own`` lists the host, port and target port of the services that select the proxy. Returns the resulting resources,
    and the indexes of the ``configPatches`` that matched.
    """
    patches = [
        (index, one)
        for index, one in enumerate(config.spec.get("configPatches", ()))
        if _concerns(one, original.type_url)
    ]
    if not patches:
        return [original], frozenset()
    documents, used = [document_of(original)], set[int]()
    is_inbound = original.name.lower().startswith("inbound") or documents[0].get("traffic_direction") == "INBOUND"
    context = "GATEWAY" if proxy_type == ROUTER else "SIDECAR_INBOUND" if is_inbound else "SIDECAR_OUTBOUND"
    if original.type_url == LISTENER:
        add_anchors(documents[0], is_inbound=is_inbound)
    for index, patch in patches:
        if documents and _context(patch) in ("ANY", context):
            places = _PLACES[original.type_url](
                documents, patch["applyTo"], _localized(patch.get("match", {}), original.name, own)
            )
            used.update(index for place in places if _apply(patch, *place))
    if not used:
        return [original], frozenset()
    for document in documents if original.type_url == LISTENER else ():
        remove_anchors(document)
    return [resource(original.kind, document) for document in documents], frozenset(used)


def _localized(match: JSONMapping, name: str, own: OwnPorts) -> JSONMapping:
    """Rewrite an EnvoyFilter match on a service or service port so that it matches the inbound resource ``name``.

    Inbound resources are named by target port. ``own`` lists the host, port and target port of the services that select
    the proxy.
    """
    for host, port, target in own:
        if name == f"inbound|{target}||" and match.get("cluster", {}).get("service") == host:
            return {"cluster": match["cluster"] | {"service": ""}}
        if name == f"http.{target}" and match.get("routeConfiguration", {}).get("portNumber") == port:
            return {"routeConfiguration": match["routeConfiguration"] | {"portNumber": target}}
    return match


def _operation(patch: JSONMapping) -> str:
    """Return an EnvoyFilter patch's operation. ``INSERT_*`` becomes ``ADD`` except for filters and HTTP routes.

    Only for those does the order matter.
    """
    operation: str = patch["patch"]["operation"]
    return "ADD" if operation.startswith("INSERT") and patch["applyTo"] not in (*_FILTERS, "HTTP_ROUTE") else operation


def _context(patch: JSONMapping) -> str:
    return str(patch.get("match", {}).get("context", "ANY"))


def is_addition(patch: JSONMapping) -> bool:
    return patch["applyTo"] in _WHOLE and _operation(patch) == "ADD"


def _concerns(patch: JSONMapping, type_url: str) -> bool:
    level = patch["applyTo"]
    if level == "ROUTE_CONFIGURATION" and _operation(patch) in ("ADD", "REMOVE"):
        return False  # as in Istio: the listeners decide which route configurations exist
    types = (ROUTES, LISTENER) if level in _OF_ROUTES else (_WHOLE.get(level, LISTENER),)
    return type_url in types and type_url in _PLACES and not is_addition(patch)


def _agrees(match: JSONMapping, **actual: object) -> bool:
    return all(match[key] == value for key, value in actual.items() if match.get(key))


def _named(match: JSONMapping) -> Callable[[JSONObject], bool]:
    return lambda item: _agrees(match, name=item.get("name"))


def _in_cluster(documents: list[JSONObject], _level: str, match: JSONMapping) -> Iterator[_Place]:
    name = documents[0]["name"]
    _, port, subset, host = name.split("|") if name.count("|") == 3 else ("", "", "", "")
    number = int(port) if port.isdecimal() else 0
    wanted = match.get("cluster", {})
    by_parts = _agrees(wanted, portNumber=number, subset=subset, service=host)
    yield documents, lambda _: wanted["name"] == name if wanted.get("name") else by_parts


def _in_routes(documents: list[JSONObject], level: str, match: JSONMapping) -> Iterator[_Place]:
    wanted, name = match.get("routeConfiguration", {}), documents[0].get("name", "")
    parts = name.replace("|", ".").replace(":", ".").split(".")
    port = next((int(part) for part in (reversed(parts) if ":" in name else parts) if part.isdecimal()), 0)
    port_name, gateway = (parts[2], f"{parts[4]}/{parts[3]}") if parts[0] == "https" and len(parts) > 4 else ("", "")
    # Istio joins the parts of a generated Gateway's name with tildes, and used to with dashes
    spelled = {key: wanted[key].replace("~", "-") for key in wanted.keys() & {"name", "gateway"}}
    if not _agrees(wanted | spelled, name=name, portNumber=port, portName=port_name, gateway=gateway):
        return
    host, hosts = wanted.get("vhost", {}), documents[0].setdefault("virtual_hosts", [])
    route = host.get("route", {})

    def is_host(one: JSONObject) -> bool:
        return _named(host)(one) and host.get("domainName") in (None, *one.get("domains", ()))

    if level == "HTTP_ROUTE":
        for found in filter(is_host, hosts):
            yield (
                found.setdefault("routes", []),
                lambda one: _named(route)(one) and route.get("action", "ANY").lower() in ("any", *one),
            )
    else:
        yield (hosts, is_host) if level == "VIRTUAL_HOST" else (documents, bool)


def _in_listener(documents: list[JSONObject], level: str, match: JSONMapping) -> Iterator[_Place]:
    wanted, listener = match.get("listener", {}), documents[0]
    port, of_chain = (
        listener.get("address", {}).get("socket_address", {}).get("port_value"),
        wanted.get("filterChain", {}),
    )
    # the application's ports are chains of one listener
    if listener["name"] in _VIRTUAL_LISTENERS and wanted.get("portNumber") and level != "LISTENER":
        port, of_chain = wanted["portNumber"], {**of_chain, "portNumber": wanted["portNumber"]}
    if not _agrees(wanted, name=listener["name"], portNumber=port):
        return
    chains = listener.setdefault("filter_chains", [])
    if level == "LISTENER":
        yield documents, bool
    elif level == "LISTENER_FILTER":
        yield listener.setdefault("listener_filters", []), _named({"name": wanted.get("listenerFilter")})
    elif level == "FILTER_CHAIN":
        default = listener.pop("default_filter_chain", None)
        found = [*chains, *filter(None, [default])]
        yield found, lambda one: _is_chain(of_chain, one)
        chains[:] = [resource for resource in found if resource is not default]
        listener["default_filter_chain"] = default if len(chains) < len(found) else None
    else:
        for chain in filter(None, (*chains, listener.get("default_filter_chain"))):
            if _is_chain(of_chain, chain):
                yield from _in_chain(chain.setdefault("filters", []), level, of_chain.get("filter", {}), match)


def _is_chain(wanted: JSONMapping, chain: JSONMapping) -> bool:
    match = chain.get("filter_chain_match", {})
    return (
        _agrees(
            wanted,
            name=chain.get("name"),
            transportProtocol=match.get("transport_protocol"),
            destinationPort=match.get("destination_port"),
            portNumber=match.get("destination_port"),
        )
        and wanted.get("sni") in (None, *match.get("server_names", ()))
        and set(wanted.get("applicationProtocols", "").split(",")) <= {"", *match.get("application_protocols", ())}
    )


def _in_chain(filters: list[JSONObject], level: str, wanted: JSONMapping, match: JSONMapping) -> Iterator[_Place]:
    if level == "NETWORK_FILTER":
        yield filters, _named(wanted)
    for manager in (http_filter.get("typed_config", {}) for http_filter in filter(_named(wanted), filters)):
        if level == "HTTP_FILTER" and "http_filters" in manager:
            yield manager["http_filters"], _named(wanted.get("subFilter", {}))
        elif level in _OF_ROUTES and "route_config" in manager:
            yield from _in_routes([manager["route_config"]], level, match)


_PLACES: Final[dict[str, Callable[[list[JSONObject], str, JSONMapping], Iterator[_Place]]]] = {
    CLUSTER: _in_cluster,
    ROUTES: _in_routes,
    LISTENER: _in_listener,
}


def _apply(patch: JSONMapping, items: list[JSONObject], is_meant: Callable[[JSONObject], bool]) -> bool:
    kind, operation = MESSAGES[patch["applyTo"]], _operation(patch)
    value = message(kind, patch["patch"].get("value", {}))
    meant = [index for index, item in enumerate(items) if is_meant(item)]
    if operation.startswith("MERGE") and patch["applyTo"] in _FILTERS:
        meant = [index for index in meant if _takes_merge(items[index], value.typed_config.type_url)]
    is_unspecific = patch["applyTo"] in (*_FILTERS, "HTTP_ROUTE") and is_meant({})
    if is_unspecific and patch["applyTo"] in _FILTERS and operation in ("REMOVE", "REPLACE"):
        # it would take every filter, those of policies too
        return False
    if operation == "ADD":
        # the router and the TCP proxy end their lists
        is_terminated = patch["applyTo"] in ("HTTP_FILTER", "NETWORK_FILTER")
        place = class_position(items, patch["patch"].get("filterClass", "")) if is_terminated else len(items)
        items.insert(place, document_of(value))
    elif operation == "INSERT_FIRST" and (meant or is_unspecific or patch["applyTo"] in _FILTERS):
        items.insert(0, document_of(value))
    elif operation.startswith("INSERT") and is_unspecific:
        items.insert(len(items) if operation == "INSERT_AFTER" else 0, document_of(value))
    elif not meant:
        return False
    elif operation.startswith("INSERT"):
        items.insert(meant[0] + (operation == "INSERT_AFTER"), document_of(value))
    else:
        for index in reversed(meant):
            if operation.startswith("MERGE"):
                _merge(items[index], document_of(value), extends=operation == "MERGE")
            else:
                items[index : index + 1] = [document_of(value)] if operation == "REPLACE" else []
    return True


def _takes_merge(item: JSONMapping, type_url: str) -> bool:
    """Whether a filter can be merged with a value of this type.

    One of another type would be replaced, not changed, and so would one without a configuration of its own: an anchor
    or a WasmPlugin.
    """
    return "typed_config" in item and type_url in ("", item["typed_config"].get("@type", type_url))


def _merge(target: JSONObject, patch: JSONMapping, *, extends: bool) -> None:
    """Merge ``patch`` into the document ``target`` in place, with protobuf merge semantics.

    Lists are appended to with ``extends``, and otherwise replaced. A patched field moves to the end, so that it
    overrides the other members of its ``oneof``.
    """
    for key, value in patch.items():
        if key == "transport_socket" and "transport_socket_matches" in target:
            # with automatic mutual TLS a cluster's own socket is never used
            for transport_socket_match in target["transport_socket_matches"]:
                if transport_socket_match.get(key, {}).get("name") == value.get("name"):
                    _merge(transport_socket_match[key], value, extends=extends)
            continue
        old: Any = target.pop(key, None)
        if isinstance(old, dict) and isinstance(value, dict) and old.get("@type") == value.get("@type"):
            _merge(old, value, extends=extends)
            target[key] = old
        else:
            target[key] = old + value if extends and isinstance(old, list) and isinstance(value, list) else value
