"""A project's networks, and a service's endpoints, links, host names and ports."""

from sextant._compose import labels
from sextant._compose.configs.compose_hashes import network_hash
from sextant._compose.configs.draft import Draft, ignored, lookup
from sextant._compose.configs.keys import Table, translate
from sextant._compose.configs.plans import Dropped, NetworkPlan, Place, digest
from sextant._compose.configs.process import refusal_of
from sextant._compose.configs.security import plan_namespace
from sextant._compose.definition import Definition
from sextant._docker.model import hosts
from sextant._docker.model.ports import parse_range
from sextant.foundation.jsonio import JSONMapping, JSONObject

NETWORK: Table = {"attachable": ("Attachable", bool), "internal": ("Internal", bool), "labels": ("Labels", dict)}
POOL: Table = {
    "aux_addresses": ("AuxiliaryAddresses", dict),
    "gateway": ("Gateway", str),
    "ip_range": ("IPRange", str),
    "subnet": ("Subnet", str),
}
ENDPOINT: Table = {"driver_opts": ("DriverOpts", dict), "mac_address": ("MacAddress", str)}
_ONLY_BRIDGES = "each network is a bridge with one IPv4 subnet"
_NEWER_ENGINE = "it needs the API of Docker 28"
NETWORK_DEFAULTS = {
    "driver": "bridge",
    "enable_ipv4": True,
    "enable_ipv6": False,
    "ipam.driver": "default",
    "ipam.options": None,
}
"""The keys of a network whose other values are ignored."""
IGNORED_OF_ENDPOINT = {"gw_priority": _NEWER_ENGINE, "interface_name": _NEWER_ENGINE, "ipv6_address": _ONLY_BRIDGES}
_OPTIONS = ("com.docker.network.driver.mtu", "com.docker.network.bridge.enable_ip_masquerade")
_MODES = ("bridge", "default", "host", "none", "container")
_OF_OWN_NETWORK = ("dns", "expose", "external_links", "extra_hosts", "hostname", "links", "ports")


def plan_network(definition: Definition, place: Place, key: str) -> NetworkPlan:
    entry = definition.model.document["networks"][key]
    body = {"Name": entry["name"], "Options": {}} | translate(entry, NETWORK)
    dropped: list[Dropped] = []
    for path, default in NETWORK_DEFAULTS.items():
        if (value := lookup(entry, path)) not in (None, default):
            dropped.append(ignored(path, value, _ONLY_BRIDGES))
    for name, value in entry.get("driver_opts", {}).items():
        if name in _OPTIONS:
            body["Options"][name] = value
        else:
            dropped.append(ignored("driver_opts", name, "only mtu and enable_ip_masquerade apply"))
    if chosen := _pool(entry):
        body["IPAM"] = {"Config": [translate(chosen, POOL)]}
    others = (pool for pool in lookup(entry, "ipam.config") or () if pool != chosen)
    dropped += [ignored("ipam.config", pool.get("subnet", ""), _ONLY_BRIDGES) for pool in others]
    config_hash = digest(body)
    own = body.get("Labels", {}) | place.labels(definition)
    own |= {labels.NETWORK: key, labels.SETTINGS_HASH: config_hash, labels.CONFIG_HASH: network_hash(entry)}
    body |= {"Labels": own, "Sextant": place.extension}
    return NetworkPlan(entry["name"], "external" in entry, body, config_hash, dropped)


def _pool(network: JSONMapping) -> JSONObject | None:
    """Return the address pool that a network gets. That of a macvlan or ipvlan belongs to the machine's LAN."""
    if network.get("driver") in ("macvlan", "ipvlan"):
        return None
    return next((pool for pool in lookup(network, "ipam.config") or () if "." in pool.get("subnet", "")), None)


def plan_networking(draft: Draft) -> None:
    if mode := draft.get("network_mode") or _plan_endpoints(draft):
        # Without its approval, a service that is meant to go through another's VPN must not get a way around it.
        draft.host_config["NetworkMode"] = "bridge" if mode == "host" else "none"
        plan_namespace(draft, "network_mode", "none" if mode == "disabled" else mode)
    kind = draft.host_config.get("NetworkMode", "").partition(":")[0]
    if (address := draft.get("mac_address")) and kind in ("bridge", "default"):
        draft.config["MacAddress"] = address
    elif address and mode:
        draft.drop("mac_address", address, f"it has the network_mode {mode}")
    if kind in ("service", "container"):
        draft.config.pop("Hostname", None)
        draft.host_config.pop("Dns", None)
        for key in filter(draft.get, _OF_OWN_NETWORK):
            draft.drop(key, "", f"it has the network of {mode}")
        return
    for text in draft.get("extra_hosts", ()):
        entry = text.replace("=", ":", 1)
        if problem := refusal_of(hosts.validate, {"ExtraHosts": [entry]}):
            draft.drop("extra_hosts", text, problem)
        else:
            draft.append("ExtraHosts", entry)
    _plan_exposed(draft)
    if kind == "host":
        for key in filter(draft.get, ("external_links", "links", "ports")):
            draft.drop(key, "", "it is on the machine's own network")
    else:
        _plan_links(draft)
        _plan_ports(draft)


def _plan_endpoints(draft: Draft) -> str:
    """Plan the service's ``networks``. If one is named like a network mode, such as ``host``, return that instead."""
    attachments = {key: entry or {} for key, entry in draft.get("networks", {}).items()}
    for key in attachments:
        name: str = draft.document["networks"][key]["name"]
        if name.partition(":")[0] in _MODES:
            for other in sorted(attachments.keys() - {key}):
                draft.drop("networks", other, f"it is on the network {name}")
            return name
    for key in sorted(attachments, key=lambda key: (-attachments[key].get("priority", 0), key)):
        endpoint = _endpoint(draft, key, attachments[key])
        address = None if draft.plan.networks else draft.get("mac_address")
        if address and endpoint.setdefault("MacAddress", address) != address:
            draft.fail(f"the service-level mac_address should have the same value as network {key}")
        draft.plan.networks[key] = endpoint
    return ""


def _endpoint(draft: Draft, key: str, entry: JSONObject) -> JSONObject:
    endpoint = translate(entry, ENDPOINT) | {"Aliases": [draft.plan.key, *entry.get("aliases", ())]}
    network = draft.document["networks"][key]
    addresses: JSONObject = {}
    if "ipv4_address" in entry and (_pool(network) or "external" in network):
        addresses["IPv4Address"] = entry["ipv4_address"]
    elif "ipv4_address" in entry:
        draft.drop(f"networks.{key}.ipv4_address", entry["ipv4_address"], "the network has no fixed subnet")
    for address in entry.get("link_local_ips", ()):
        if address.startswith("169.254."):
            addresses.setdefault("LinkLocalIPs", []).append(address)
        else:
            draft.drop(f"networks.{key}.link_local_ips", address, "it is no link-local IPv4 address")
    for name in filter(entry.get, IGNORED_OF_ENDPOINT):
        draft.drop(f"networks.{key}.{name}", entry[name], IGNORED_OF_ENDPOINT[name])
    return endpoint | ({"IPAMConfig": addresses} if entry else {})


def _plan_links(draft: Draft) -> None:
    for text in draft.get("links", ()):
        service, _, alias = text.partition(":")
        draft.plan.references.append(service)
        draft.append("Links", f"service:{service}:{alias or service}")
    for text in draft.get("external_links", ()):
        container, _, alias = text.partition(":")
        # On the default bridge, a link also reveals the other container's variables.
        if draft.plan.networks or draft.asks("external_links", text):
            draft.append("Links", f"container:{container}:{alias or container}")


def _plan_exposed(draft: Draft) -> None:
    for text in draft.get("expose", ()):
        if refusal_of(parse_range, text):
            draft.drop("expose", text, "it is neither a port nor a range")
            continue
        protocol = text.partition("/")[2].lower() or "tcp"
        draft.config.setdefault("ExposedPorts", {}).update({f"{port}/{protocol}": {} for port in parse_range(text)})


def _plan_ports(draft: Draft) -> None:
    for entry in draft.get("ports", ()):
        port = f"{entry['target']}/{entry['protocol'].lower()}"
        address, published = entry.get("host_ip", ""), entry.get("published", "")
        if refusal_of(parse_range, port) or refusal_of(parse_range, published):
            draft.fail(f"{published}:{port} is no port")
        draft.config.setdefault("ExposedPorts", {})[port] = {}
        bindings = draft.host_config.setdefault("PortBindings", {}).setdefault(port, [])
        if (binding := {"HostIp": address, "HostPort": published}) not in bindings:
            bindings.append(binding)
