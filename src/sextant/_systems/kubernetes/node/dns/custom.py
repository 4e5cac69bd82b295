"""Reads the ConfigMap ``coredns-custom`` of k3s and AKS: stub domains, rewrites and host entries. No I/O.

A key ``*.override`` has directives for the main server block, and a key ``*.server`` further server blocks. What cannot
be honoured is left out, in as small a piece as possible, and named in a warning. The Corefile of kubeadm's ConfigMap
``coredns`` is read in the same way, after those keys.
"""

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Network, IPv6Network, ip_network

from sextant._shared.wire.urls import is_ip_address
from sextant._systems.kubernetes.node.dns import corefile
from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.dns.corefile import CorefileError, Directive
from sextant._systems.kubernetes.node.dns.forward import DNS_PORT, endpoint_of
from sextant._systems.kubernetes.node.dns.hosts import Hosts
from sextant._systems.kubernetes.node.dns.rewrite import NameRule, parse_rule
from sextant._systems.kubernetes.node.dns.zone import REVERSE_ZONES, TTL

HOST_RESOLVERS = "/etc/resolv.conf"
MOUNT_POINT = "/etc/coredns/custom/"
"""Where k3s and AKS mount the ConfigMap, so where a ``hosts`` directive finds another of its keys."""
_ALWAYS_ON = ("errors", "loop", "reload")
_MAX_CACHE_TTL = 3600


@dataclass(frozen=True, slots=True)
class Forward:
    """One ``forward`` directive. ``servers`` are addresses, or ``HOST_RESOLVERS``."""

    zones: tuple[str, ...] = ("",)
    servers: tuple[str, ...] = (HOST_RESOLVERS,)
    exceptions: tuple[str, ...] = ()
    force_tcp: bool = False
    prefer_udp: bool = False
    is_sequential: bool = True

    def takes(self, name: str) -> bool:
        return dns.is_in_zones(name, self.zones) and not dns.is_in_zones(name, self.exceptions)


@dataclass(slots=True)
class ServerBlock:
    """The plug-ins of some zones, in the order in which they see a query. The root zone is ""."""

    zones: Sequence[str]
    is_shuffled: bool = False
    rewrites: list[NameRule] = field(default_factory=list)
    max_ttl: int | None = None
    hosts: list[Hosts] = field(default_factory=list)
    has_kubernetes: bool = False
    forwards: list[Forward] = field(default_factory=list)


class CustomConfig:
    """The server blocks of the cluster ``domain``: kubeadm's, extended by the ConfigMap's ``data``.

    ``main_file`` is a whole Corefile, whose block for the root zone extends the main one.

    No server block and no ``hosts`` directive can hide all of the cluster's own names.
    """

    def __init__(self, domain: str, data: Mapping[str, str] | None = None, main_file: str = "") -> None:
        self._domain = domain
        self._services = f"svc.{domain}"
        self._data = data or {}
        self._key = ""
        self._hosts_files: set[str] = set()
        self._main = ServerBlock([""], is_shuffled=True, max_ttl=TTL, has_kubernetes=True)
        self._blocks: dict[str, ServerBlock] = {}
        self.warnings: list[str] = []
        """What was left out: the key, the line and the reason."""
        fragments = sorted(key for key in self._data if key.endswith((".override", ".server")))
        for key in fragments:
            self._read(key)
        own_warnings = self.warnings
        self.warnings = []
        self._read_main_file(main_file)
        self.main_file_warnings = self.warnings
        self.warnings = own_warnings
        self._main.forwards.append(Forward())
        for key in sorted(self._data.keys() - {*fragments, *self._hosts_files}):
            self.warnings.append(f"{key} is ignored: a key must end in .server or .override, or be a hosts file")

    def block_for(self, name: str) -> ServerBlock:
        """Return the block with the longest zone that contains ``name``."""
        while name and self._blocks and name not in (self._domain, self._services):
            if name in self._blocks:
                return self._blocks[name]
            name = name.partition(".")[2]
        return self._main

    def _parse(self, key: str, text: str) -> Sequence[Directive]:
        self._key = key
        try:
            return corefile.parse(text)
        except CorefileError as error:
            self.warnings.append(f"{key} is ignored: {error}")
            return ()

    def _read_main_file(self, text: str) -> None:
        for directive in self._parse("Corefile", text):
            if directive.words in (["."], [".:53"], ["dns://.:53"]):
                self._extend_main(directive.block)
            else:
                with self._or_warning(directive):
                    self._add_server(directive)

    def _extend_main(self, plugins: Sequence[Directive]) -> None:
        for plugin in plugins:
            with self._or_warning(plugin):
                if plugin.words[0] == "kubernetes":
                    self._check_kubernetes(plugin)
                else:
                    self._add_plugin(self._main, plugin)

    def _read(self, key: str) -> None:
        for directive in self._parse(key, self._data[key]):
            with self._or_warning(directive):
                if key.endswith(".server"):
                    self._add_server(directive)
                else:
                    self._add_plugin(self._main, directive)

    def _warn(self, directive: Directive, problem: str) -> None:
        self.warnings.append(f"{self._key}, line {directive.line}: {directive.words[0][:80]}: {problem[:300]}")

    @contextlib.contextmanager
    def _or_warning(self, directive: Directive) -> Iterator[None]:
        try:
            yield
        except CorefileError as error:
            self._warn(directive, f"ignored: {error}")

    def _add_server(self, directive: Directive) -> None:
        if not directive.block:
            raise CorefileError("expected zones and a block of plug-ins, as in 'example.org:53 { ... }'")
        keys = [key for word in directive.words for key in word.split(",") if key]
        block = ServerBlock([zone for key in keys for zone in _served_zones(key)])
        for zone in block.zones:
            if zone in self._blocks or zone in ("", self._domain, self._services):
                advice = "" if zone in self._blocks else "; add directives to it under a key that ends in .override"
                raise CorefileError(f"the zone {zone or '.'} is served already{advice}")
            if dns.is_within(self._domain, zone):
                self._warn(directive, f"the names under {self._domain} stay with the cluster")
        for plugin in directive.block:
            with self._or_warning(plugin):
                self._add_plugin(block, plugin)
        self._blocks |= dict.fromkeys(block.zones, block)

    def _add_plugin(self, block: ServerBlock, directive: Directive) -> None:
        plugin, *arguments = directive.words
        if plugin == "forward":
            block.forwards.append(self._forward(directive))
        elif plugin == "rewrite":
            block.rewrites.append(parse_rule([*arguments, *(word for line in directive.block for word in line.words)]))
        elif plugin == "hosts":
            block.hosts.append(self._hosts(block, directive))
        elif plugin == "kubernetes":
            if block is self._main:
                raise CorefileError("the main server block has this plug-in already")
            self._check_kubernetes(directive)
            block.has_kubernetes = True
        elif plugin == "cache":
            if len(arguments) > 1:
                raise CorefileError("only 'cache [TTL]' is supported")
            block.max_ttl = _seconds(arguments[0]) if arguments else _MAX_CACHE_TTL
            self._warn_of_options(directive.block)
        elif directive.words in (["loadbalance"], ["loadbalance", "round_robin"]):
            block.is_shuffled = True
            self._warn_of_options(directive.block)
        elif plugin in _ALWAYS_ON:
            self._warn_of_options(directive.block)
        else:
            raise CorefileError("not supported (supported: forward, rewrite, hosts, kubernetes, cache, loadbalance)")

    def _warn_of_options(self, options: Sequence[Directive]) -> None:
        for option in options:
            self._warn(option, "ignored: this option is not supported")

    def _forward(self, directive: Directive) -> Forward:
        if len(directive.words) < 3:
            raise CorefileError("expected 'forward ZONE SERVER...'")
        servers = tuple(map(_server, directive.words[2:]))
        exceptions, flags = [], set()
        for option in directive.block:
            match option.words:
                case ["except", *zones] if zones:
                    exceptions += _zones(zones)
                case ["force_tcp" | "prefer_udp" as flag] | ["policy", "sequential" | "random" as flag]:
                    flags.add(flag)
                case _:
                    self._warn_of_options([option])
        chosen = (flag in flags for flag in ("force_tcp", "prefer_udp", "sequential"))
        return Forward(tuple(_zones(directive.words[1:2])), servers, tuple(exceptions), *chosen)

    def _hosts(self, block: ServerBlock, directive: Directive) -> Hosts:
        hosts = Hosts(_zones(directive.words[2:]) or block.zones)
        for entry in [*directive.block, *self._hosts_file(directive)]:
            with self._or_warning(entry):
                match entry.words:
                    case ["fallthrough", *zones]:
                        hosts.fallthrough = _zones(zones) or [""]
                    case ["ttl", seconds]:
                        hosts.ttl = _seconds(seconds)
                    case ["no_reverse"]:
                        hosts.has_reverse = False
                    case ["reload", _]:
                        pass  # every change takes effect at once
                    case words:
                        hosts.add(words)
        covers_services = block is self._main and dns.is_in_zones(self._services, hosts.zones)
        if covers_services and not dns.is_in_zones(self._services, hosts.fallthrough):
            hosts.fallthrough = [""]
            self._warn(directive, "'fallthrough' is assumed, as all other names would fail without it")
        return hosts

    def _hosts_file(self, directive: Directive) -> list[Directive]:
        """Return the lines of the file that a ``hosts`` directive names, as if they stood at the directive."""
        if len(directive.words) < 2:
            return []
        key = directive.words[1].removeprefix(MOUNT_POINT)
        if key not in self._data:
            self._warn(directive, f"the file {directive.words[1]} is ignored: only {MOUNT_POINT}KEY can be read")
            return []
        self._hosts_files.add(key)
        lines = (line.partition("#")[0].split() for line in self._data[key].removeprefix("\ufeff").splitlines())
        return [Directive(directive.line, words) for words in lines if words]

    def _check_kubernetes(self, directive: Directive) -> None:
        if not {self._domain} <= set(_zones(directive.words[1:])) <= {self._domain, *REVERSE_ZONES}:
            raise CorefileError(f"its zones must be {self._domain} and, optionally, {' and '.join(REVERSE_ZONES)}")
        standard = (["pods", "insecure"], ["fallthrough", *REVERSE_ZONES], ["ttl", str(TTL)])
        self._warn_of_options([option for option in directive.block if option.words not in standard])


def _served_zones(key: str) -> list[str]:
    """Return the zones of a server block's key, such as ``example.org:53``."""
    zone = key.removeprefix("dns://")
    if "://" in zone:
        raise CorefileError("only plain DNS is served")
    name, _, port = zone.rpartition(":")
    if name and port.isdecimal():
        if port != str(DNS_PORT):
            raise CorefileError(f"only port {DNS_PORT} is served")
        zone = name
    return _zones([zone])


def _zones(words: Sequence[str]) -> list[str]:
    """Return the zones that these words name. A network stands for its reverse zones."""
    zones = []
    for word in words:
        if "/" in word:
            zones += _reverse_zones(word)
        elif dns.is_valid_name(zone := word.lower().removesuffix(".")) and set(zone).isdisjoint("(){}:"):
            zones.append(zone)
        else:
            raise CorefileError(f"{word!r} is not a zone")
    return zones


def _reverse_zones(cidr: str) -> list[str]:
    try:
        network = ip_network(cidr.partition("%")[0], strict=False)
    except ValueError:
        raise CorefileError(f"{cidr!r} is not a network") from None
    label_bits = 8 if network.version == 4 else 4
    parts: list[IPv4Network | IPv6Network] = list(network.subnets(-network.prefixlen % label_bits))
    host_labels = (network.max_prefixlen - parts[0].prefixlen) // label_bits
    return [part.network_address.reverse_pointer.split(".", host_labels)[-1] for part in parts]


def _server(word: str) -> str:
    if word == HOST_RESOLVERS:
        return word
    server = word.removeprefix("dns://")
    if "://" in server:
        raise CorefileError(f"{word} is not supported: only plain DNS is forwarded")
    host, port = endpoint_of(server) if server.isascii() and len(server) < 100 else ("", 0)
    if not is_ip_address(host) or not 0 < port <= 65535:
        raise CorefileError(f"{word!r} is neither an IP address with an optional port, nor {HOST_RESOLVERS}")
    return server


def _seconds(word: str) -> int:
    if not (word.isascii() and word.isdecimal() and len(word) <= 5 and 0 < int(word) <= 65535):
        raise CorefileError(f"{word!r} is not a number of seconds from 1 to 65535")
    return int(word)
