"""A project's networks, and a service's endpoints, links, host names and ports."""

import errno
import socket
from collections.abc import Iterable
from ipaddress import ip_address

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.containers.docker.model import hosts
from sextant._systems.containers.docker.model.ports import parse_range
from sextant._tools.compose import labels, ports
from sextant._tools.compose.configs.compose_hashes import network_hash
from sextant._tools.compose.configs.draft import Draft
from sextant._tools.compose.configs.plans import NetworkPlan, Place, digest
from sextant._tools.compose.configs.process import refusal_of
from sextant._tools.compose.configs.security import plan_namespace
from sextant._tools.compose.definition import Definition
from sextant._tools.project.compose_file.schema import NETWORK_KEYS, ONLY_BRIDGES, POOL_KEYS
from sextant._tools.project.containers.demands import holds_anyway
from sextant._tools.project.containers.model import ENDPOINTS, Fields, lookup, translate

_OPTIONS = ("com.docker.network.driver.mtu", "com.docker.network.bridge.enable_ip_masquerade")
_MODES = ("bridge", "default", "host", "none", "container")
_OF_OWN_HOST = ("Config.ExposedPorts", "Config.Hostname", "HostConfig.Dns", "HostConfig.ExtraHosts")
"""The fields that a container cannot have in another's network."""
_OF_OWN_NETWORK = ("HostConfig.Links", "HostConfig.PortBindings")
"""The fields that it cannot have in the machine's network either."""


def plan_network(definition: Definition, place: Place, key: str) -> NetworkPlan:
    entry = definition.model.document["networks"][key]
    model = translate(entry, NETWORK_KEYS)
    options = {name: value for name, value in model.get("Options", {}).items() if name in _OPTIONS}
    body: JSONObject = model.values | {"Options": options}
    if chosen := _pool(entry):
        body["IPAM"] = {"Config": [translate(chosen, POOL_KEYS).values]}
    config_hash = digest(body)
    own = body.get("Labels", {}) | place.labels(definition)
    own |= {labels.NETWORK: key, labels.SETTINGS_HASH: config_hash, labels.CONFIG_HASH: network_hash(entry)}
    body |= {"Labels": own, "Sextant": place.extension}
    return NetworkPlan(entry["name"], "external" in entry, body, config_hash)


def check_network(draft: Draft, key: str) -> None:
    """Refuse what the definition of a network demands beyond a bridge with one subnet."""
    entry = draft.document["networks"][key]
    if "external" in entry:
        return
    model = translate(entry, NETWORK_KEYS)
    for path, value, reason in model.lacking_keys():
        draft.refuse(f"networks.{key}.{path}", value, reason)
    for name, value in model.get("Options", {}).items():
        if not (name in _OPTIONS or holds_anyway(name, value)):
            draft.refuse(f"networks.{key}.driver_opts", name, "only mtu and enable_ip_masquerade apply")
    for pool in lookup(entry, "ipam.config") or ():
        if pool != _pool(entry):
            draft.refuse(f"networks.{key}.ipam.config", pool.get("subnet", ""), ONLY_BRIDGES)


def _pool(network: JSONMapping) -> JSONObject | None:
    """Return the address pool that a network gets."""
    return next((pool for pool in lookup(network, "ipam.config") or () if "." in pool.get("subnet", "")), None)


def plan_networking(draft: Draft) -> None:
    mode = draft.take("HostConfig.NetworkMode") or _plan_endpoints(draft)
    if mode:
        draft.host_config["NetworkMode"] = "none"
        plan_namespace(draft, "network_mode", "none" if mode == "disabled" else mode)
    kind = draft.host_config.get("NetworkMode", "").partition(":")[0]
    address = draft.take("Config.MacAddress")
    if address and kind in ("bridge", "default"):
        draft.config["MacAddress"] = address
    elif address and mode:
        draft.refuse("mac_address", address, f"it has the network_mode {mode}")
    if kind in ("service", "container"):
        for key in _take_all(draft, (*_OF_OWN_HOST, *_OF_OWN_NETWORK)):
            draft.refuse(key, "", f"it has the network of {mode}")
        return
    _plan_extra_hosts(draft)
    _plan_exposed(draft)
    if kind == "host":
        for key in _take_all(draft, _OF_OWN_NETWORK):  # as in Docker, which only warns of the ports
            note = draft.ignore if key == "ports" else draft.refuse
            note(key, "", "it is on the machine's own network")
    else:
        _plan_links(draft)
        _plan_ports(draft)


def _take_all(draft: Draft, fields: Iterable[str]) -> list[str]:
    """Take out ``fields``, and return their keys with any ``external_links``: they need a network of its own."""
    keys = ["external_links"] if draft.plan.entry.get("external_links") else []
    for field in fields:
        if draft.take(field):
            keys += draft.model.keys_of(field)
    return sorted(keys)


def _plan_endpoints(draft: Draft) -> str:
    """Plan the service's ``networks``. If one is named like a network mode, such as ``host``, return that instead."""
    endpoints: dict[str, Fields] = draft.model.get(ENDPOINTS, {})
    for key in endpoints:
        name: str = draft.document["networks"][key]["name"]
        if name.partition(":")[0] in _MODES:
            for other in sorted(endpoints.keys() - {key}):
                draft.refuse("networks", other, f"it is on the network {name}")
            return name
    for key in sorted(endpoints, key=lambda key: (-endpoints[key].entry.get("priority", 0), key)):
        check_network(draft, key)
        endpoint = _endpoint(draft, key, endpoints[key])
        is_primary = not draft.plan.networks
        address = draft.model.get("Config.MacAddress") if is_primary else None
        if address and endpoint.setdefault("MacAddress", address) != address:
            draft.fail(f"the service-level mac_address should have the same value as network {key}")
        draft.plan.networks[key] = endpoint
    return ""


def _endpoint(draft: Draft, key: str, wanted: Fields) -> JSONObject:
    network = draft.document["networks"][key]
    addresses = dict(wanted.get("IPAMConfig", {}))
    has_fixed_subnet = _pool(network) or "external" in network
    if "IPv4Address" in addresses and not has_fixed_subnet:
        draft.refuse(f"networks.{key}.ipv4_address", addresses.pop("IPv4Address"), "the network has no fixed subnet")
    for address in addresses.pop("LinkLocalIPs", ()):
        if address.startswith("169.254."):
            addresses.setdefault("LinkLocalIPs", []).append(address)
        else:
            draft.refuse(f"networks.{key}.link_local_ips", address, "it is no link-local IPv4 address")
    for name, value, reason in wanted.lacking_keys():
        draft.refuse(f"networks.{key}.{name}", value, reason)
    endpoint = wanted.values | {"Aliases": [draft.plan.key, *wanted.get("Aliases", ())]}
    if wanted.entry:
        endpoint["IPAMConfig"] = addresses
    return endpoint


def _plan_extra_hosts(draft: Draft) -> None:
    for entry in draft.take("HostConfig.ExtraHosts", ()):
        if problem := refusal_of(hosts.validate, {"ExtraHosts": [entry]}):
            draft.refuse("extra_hosts", entry.replace(":", "=", 1), problem)
        else:
            draft.append("ExtraHosts", entry)


def _plan_links(draft: Draft) -> None:
    for text in draft.take("HostConfig.Links", ()):
        service, _, alias = text.partition(":")
        draft.plan.references.append(service)
        draft.append("Links", f"service:{service}:{alias or service}")
    for text in draft.plan.entry.get("external_links", ()):
        container, _, alias = text.partition(":")
        # On the default bridge, a link also reveals the other container's variables.
        if not draft.plan.networks:
            draft.ask("external_links", text)
        draft.append("Links", f"container:{container}:{alias or container}")


def _plan_exposed(draft: Draft) -> None:
    for text in draft.take("Config.ExposedPorts", ()):
        if refusal_of(parse_range, text):
            draft.refuse("expose", text, "it is neither a port nor a range")
            continue
        protocol = text.partition("/")[2].lower() or "tcp"
        draft.config.setdefault("ExposedPorts", {}).update({f"{port}/{protocol}": {} for port in parse_range(text)})


def _plan_ports(draft: Draft) -> None:
    for wanted in draft.take("HostConfig.PortBindings", ()):
        port = f"{wanted.get('Port', '')}/{wanted.get('Protocol', '').lower()}"
        binding = {"HostIp": wanted.get("HostIp", ""), "HostPort": wanted.get("HostPort", "")}
        if refusal_of(parse_range, port) or refusal_of(parse_range, binding["HostPort"]):
            draft.fail(f"{binding['HostPort']}:{port} is no port")
        if problem := _problem_of_binding(port, binding["HostIp"], any_port=draft.plan.place.any_port):
            draft.refuse("ports", f"{binding['HostPort']}:{port}".lstrip(":"), problem)
        draft.config.setdefault("ExposedPorts", {})[port] = {}
        bindings = draft.host_config.setdefault("PortBindings", {}).setdefault(port, [])
        if binding not in bindings:
            bindings.append(binding)


def _problem_of_binding(port: str, host_ip: str, *, any_port: bool) -> str:
    """Return why a port cannot be published as it is written, or "". Whether it is free shows only at the start."""
    if port.endswith("/sctp"):
        return "only TCP and UDP are published"
    address = ip_address(host_ip or "::")
    if address.is_loopback or address.is_unspecified:
        return ""
    if not ports.uses_host_ips():
        return f"other machines may reach {address}, which {ports.ADDRESSES_VARIABLE}=1 allows"
    try:
        with socket.socket(socket.AF_INET if address.version == 4 else socket.AF_INET6, socket.SOCK_DGRAM) as probe:
            probe.bind((host_ip, 0))
    except OSError as error:
        if error.errno not in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT):
            raise
        return "" if any_port else f"this machine lacks the address {address}; --any-port waits for it"
    return ""
