"""The egress policy: which addresses and files a system may reach on behalf of a namespaced API object.

Sextant's systems run on the host, where the originals run in pods. This policy keeps a tenant's object from using them
for server-side request forgery: the host's files, its loopback and link-local addresses are denied unless an
administrator allows them. A connection is made to the very address that was checked, so DNS cannot change it between.
"""

import os
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self
from urllib.parse import unquote, urlsplit

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.errors import SextantError
from sextant._shared.wire.urls import join_host_port

if TYPE_CHECKING:
    import asyncio
    import socket

    from sextant._shared.wire import dialer
else:  # reading a configuration needs the policy, but no connection
    asyncio = DeferredModule("asyncio")
    socket = DeferredModule("socket")
    dialer = DeferredModule("sextant._shared.wire.dialer")


type Address = IPv4Address | IPv6Address

ALLOW_LIST_NAMESPACE: Final = "kube-system"
ALLOW_LIST_NAME: Final = "sextant-egress"
"""The ConfigMap whose key ``allow`` holds the administrator's allow-list."""
LOCAL_REGISTRY_NAMESPACE: Final = "kube-public"
LOCAL_REGISTRY_NAME: Final = "local-registry-hosting"
LOCAL_REGISTRY_KEY: Final = "localRegistryHosting.v1"
LIMITED_PODS_ADDRESS: Final = "127.0.50.1"
"""The address from which a node connects to a registry on its loopback, for pods whose pushes it limits."""
BUILD_STEPS_ADDRESS: Final = "127.0.50.2"
"""The address from which the steps of builds reach a package mirror on loopback."""
OPEN_REGISTRY_HEADER: Final = "sextant-unlimited-pushes"
"""Here a registry without a login says why a node cannot limit pushes to it: ``tls``, ``address`` or both."""
"""The ConfigMap key under which a cluster advertises its local image registry (KEP-1755)."""

_DENIED: Final = {
    "a loopback address": ("127.0.0.0/8", "::1/128"),
    "an unspecified address": ("0.0.0.0/8", "::/128"),
    "a link-local address": ("169.254.0.0/16", "fe80::/10"),
    "a multicast or broadcast address": ("224.0.0.0/4", "255.255.255.255/32", "ff00::/8"),
    "a cloud's metadata address": ("fd00:ec2::254/128", "fd20:ce::254/128", "100.100.100.200/32"),
}
_DENIED_NETWORKS: Final = [(ip_network(text), reason) for reason, texts in _DENIED.items() for text in texts]
_EMBEDDING_IPV4: Final = [IPv6Network(text) for text in ("::ffff:0:0/96", "::ffff:0:0:0/96", "64:ff9b::/96", "::/96")]
"""IPv4-mapped, IPv4-translated, NAT64 and IPv4-compatible addresses."""
_NUMERIC: Final = re.compile(r"[0-9][0-9a-fx.]*", re.IGNORECASE)
_COMMENT: Final = re.compile(r"(?:^|\s)#.*")
_ENDPOINT: Final = re.compile(r"(?:\[(?P<ipv6>[0-9a-f:.]+)\]|(?P<name>[a-z0-9_.-]+))(?::(?P<port>[0-9]{1,5}))?")


class EgressDeniedError(SextantError, PermissionError):
    """The egress policy denies an address or a file. The message does not tell whether either exists."""

    def __init__(self, destination: str, reason: str) -> None:
        super().__init__(
            f"{destination} is {reason}, which the egress policy denies to namespaced objects "
            f"(an administrator can allow it in the ConfigMap {ALLOW_LIST_NAMESPACE}/{ALLOW_LIST_NAME})"
        )


def parse_address(host: str) -> Address | None:
    """Parse ``host`` as an IP address literal, or return None if it is a host name.

    The forms of ``inet_aton`` are accepted (``127.1``, ``0x7f000001``), and IPv4 embedded in IPv6 is returned as IPv4.
    """
    text = host.strip("[]").partition("%")[0].removesuffix(".")
    try:
        address = IPv4Address(socket.inet_aton(text)) if _NUMERIC.fullmatch(text) else ip_address(text)
    except OSError, ValueError:
        return None
    if int(address) > 1 and any(address in network for network in _EMBEDDING_IPV4):
        return IPv4Address(address.packed[-4:])
    return address


def denial_reason(address: Address) -> str:
    """Return why ``address`` is denied by default, such as "a loopback address"; "" if it is not."""
    return next((reason for network, reason in _DENIED_NETWORKS if address in network), "")


def is_localhost_name(host: str) -> bool:
    """Whether ``host`` is ``localhost`` or a name below it, which RFC 6761 reserves for loopback."""
    return host.lower().removesuffix(".").rpartition(".")[2] == "localhost"


@dataclass(frozen=True, slots=True)
class AllowList:
    """The egress allow-list: hosts, networks and paths that are permitted although the default rules deny them.

    An entry is ``HOST``, ``HOST:PORT``, a CIDR, or an absolute path that includes everything below it. It does no I/O.
    """

    endpoints: tuple[tuple[str | IPv4Network | IPv6Network, int | None], ...] = ()
    paths: tuple[Path, ...] = ()
    invalid: tuple[str, ...] = ()
    """The entries that could not be parsed. They allow nothing."""

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse an allow-list with one entry per line.

        As in YAML, ``#`` at line start or after a space starts a comment.
        """
        lines = (_COMMENT.sub("", line).strip() for line in text.removeprefix("\ufeff").splitlines())
        return cls.of(filter(None, lines))

    @classmethod
    def of(cls, entries: Iterable[str]) -> Self:
        endpoints, paths, invalid = [], [], []
        for entry in entries:
            if Path(entry).root:
                paths.append(Path(entry))
            elif endpoint := _parse_endpoint(entry.lower()):
                endpoints.append(endpoint)
                if endpoint[0] == "localhost":
                    endpoints += [(ip_network(address), endpoint[1]) for address in ("127.0.0.1", "::1")]
            else:
                invalid.append(entry)
        return cls(tuple(endpoints), tuple(paths), tuple(invalid))

    def allows_address(self, host: str, address: Address, port: int) -> bool:
        """Whether an entry allows connecting to ``port`` of ``host``, by its name or by its resolved IP ``address``."""
        name = host.lower().removesuffix(".")
        return any(
            allowed_port in (None, port) and (allowed == name if isinstance(allowed, str) else address in allowed)
            for allowed, allowed_port in self.endpoints
        )


def allow_list_warnings(data: Mapping[str, str]) -> list[str]:
    """Return a warning for each unknown key and invalid entry in the allow-list ConfigMap's ``data``."""
    keys = [f"data[{key}]: ignored: the egress policy reads only the key allow" for key in data if key != "allow"]
    return keys + [
        f"data[allow]: {entry!a:.200} is ignored: it is not HOST, HOST:PORT, a CIDR or an absolute path"
        for entry in AllowList.parse(data.get("allow", "")).invalid
    ]


def _parse_endpoint(entry: str) -> tuple[str | IPv4Network | IPv6Network, int | None] | None:
    try:
        return ip_network(entry, strict=False), None
    except ValueError:
        found = _ENDPOINT.fullmatch(entry)
    if found is None or int(found["port"] or 0) > 65535:
        return None
    host, port = found["ipv6"] or found["name"], int(found["port"]) if found["port"] else None
    address = parse_address(host)
    if address is None and host.rpartition(".")[2].isdecimal():
        return None  # a mistyped address: no top-level domain is a number
    return (host.removesuffix(".") if address is None else ip_network(address)), port


def entry_for(location: str) -> str:
    """Return the narrowest allow-list entry that covers a URL, a path or an image reference; "" if there is none."""
    if Path(location).root:
        return location
    try:
        parts = urlsplit(location if "://" in location else f"oci://{location}")
        port = parts.port or {"http": 80, "https": 443}.get(parts.scheme)
    except ValueError:
        return ""
    if parts.scheme == "file":
        return unquote(parts.path)
    if not parts.hostname or parts.scheme not in ("http", "https", "oci", "registry"):
        return ""
    if port:
        return join_host_port(parts.hostname, port)
    return parts.hostname if parts.path else ""  # a bare word names an image of the default registry


async def _nothing_allowed() -> AllowList:
    return AllowList()


@dataclass(frozen=True, slots=True)
class EgressPolicy:
    """The egress policy for one API object: checks the addresses and files accessed on its behalf, to prevent SSRF.

    The allow-list is read only when a default rule would deny access, and is never cached.
    """

    allow_list: Callable[[], Awaitable[AllowList]] = _nothing_allowed
    trusted: AllowList = AllowList()
    """Destinations that are always allowed, because they come from the system's own configuration."""

    def trusting(self, *entries: str) -> Self:
        """Return a copy of this policy that trusts ``entries``, which come from the system's own configuration."""
        return replace(self, trusted=AllowList.of(entries))

    async def resolve(self, host: str, port: int) -> list[str]:
        """Return the addresses of ``host`` that may be dialled, at least one. Connect to these, never to the name.

        Raises:
            EgressDeniedError: the policy denies them all.
            OSError: the name has no address.

        """
        found = {text: _resolved(text) for text in await _look_up(host, port)}

        def permitted(allowed: AllowList) -> list[str]:
            return [
                text
                for text, address in found.items()
                if not denial_reason(address) or allowed.allows_address(host, address, port)
            ]

        reason = denial_reason(next(iter(found.values())))
        return permitted(await self._require(permitted, join_host_port(host, port), reason))

    async def check_proxied(self, host: str, port: int) -> None:
        """Check a host that will be reached through a proxy, by resolving it locally.

        Raises:
            EgressDeniedError: the policy denies any of its addresses.

        """
        try:
            found = await _look_up(host, port)
        except socket.gaierror:
            return  # behind a proxy, outside names often resolve only there
        for text in found:
            await self._check_address(host, text, port)

    async def check_file(self, path: Path) -> Path:
        """Check that a file may be accessed, and return its path with symbolic links resolved.

        Raises:
            EgressDeniedError: the resolved path is not below an allowed path.

        """
        real = await asyncio.to_thread(_real_path, path)

        def covers(allowed: AllowList) -> bool:
            return any(real.is_relative_to(_real_path(root)) for root in allowed.paths)

        await self._require(covers, str(path), "a file of the host")
        return real

    async def _check_address(self, host: str, text: str, port: int) -> None:
        address = _resolved(text)
        if reason := denial_reason(address):
            destination = join_host_port(host, port)
            await self._require(lambda allowed: allowed.allows_address(host, address, port), destination, reason)

    async def _require(self, covers: Callable[[AllowList], object], destination: str, reason: str) -> AllowList:
        """Return the first allow-list for which ``covers`` is true, or raise ``EgressDeniedError``.

        ``destination`` and ``reason``, why it is denied by default, go into the error. The trusted entries are tried
        first, then the administrator's list.
        """
        if covers(allowed := self.trusted) or covers(allowed := await self.allow_list()):
            return allowed
        raise EgressDeniedError(destination, reason)


def _resolved(text: str) -> Address:
    address = parse_address(text)
    assert address is not None, "a resolver returns addresses"
    return address


def _real_path(path: Path) -> Path:
    return Path(os.path.realpath(str(path).replace("\0", "\ufffd")))


async def _look_up(host: str, port: int) -> list[str]:
    if is_localhost_name(host):
        return ["127.0.0.1", "::1"]
    if (address := parse_address(host)) is not None:
        return [host if ":" in host else str(address)]
    return await dialer.look_up(host, port)
