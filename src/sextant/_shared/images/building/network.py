"""The network of a Dockerfile's ``RUN``, whichever builder runs.

As in Docker, a step has a loopback of its own. Of the servers on the machine's loopback, it reaches only the proxies
and package mirrors that the user has configured. The host's network is given only to a build that is granted it.
"""

import contextlib
import os
import re
import socket
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import NamedTuple
from urllib.parse import urlsplit

from sextant._shared.images.building.dockerfile import INDEX_ARGUMENTS, Dockerfile, paths_of
from sextant._shared.images.building.tool_settings import tool_settings
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.wire.egress import BUILD_STEPS_ADDRESS

HOST_NETWORK = "--network=host"
NO_NETWORK = "--network=none"
HOST_GATEWAY = "host-gateway"
LOOPBACK_OPTION = "sextant-loopback"
"""The option of a BuildKit build that names, in JSON, the ``LoopbackServer``s that the engine forwards to its steps."""
TICKET_HOST = "sextant-ticket"
"""The extra host whose secret address tells the engine that a step is of the build with those servers."""
_PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY", "ALL_PROXY", "PIP_PROXY")
_MIRRORS = (*INDEX_ARGUMENTS, "PIP_EXTRA_INDEX_URL", "UV_DEFAULT_INDEX", "UV_INDEX_URL", "NPM_CONFIG_REGISTRY")
_FILES_WITH_MIRRORS = ("npmrc", "settings.xml")
_URL = re.compile(r"\b(?:https?|socks\w*)://(?:[^/\s]*@)?[\w.:\[\]-]+")
_DEFAULT_PORTS = {"http": 80, "https": 443}
_SOCKS_PORT = 1080


@dataclass(frozen=True, slots=True)
class NetworkGrants:
    """What the user, as opposed to a project's files, lets a build reach."""

    has_host: bool = False
    """Whether the build gets the host's network where it asks for that."""
    build_args: Mapping[str, str] = field(default_factory=dict)
    """The arguments of the command line, which may name a proxy or a mirror."""


NO_GRANTS = NetworkGrants()


class ConfiguredServer(NamedTuple):
    """A proxy or a package mirror that the user's own settings name."""

    host: str
    port: int
    source: str
    """As in ``LoopbackServer``."""


class LoopbackServer(NamedTuple):
    """A server on the machine's loopback that steps reach at the same address on their own."""

    address: str
    port: int
    targets: tuple[str, ...]
    """The machine's addresses to try in turn. A server for ``localhost`` may listen on either of two."""
    source: str
    """The IPv4 address from which the server is called, or "" for the usual one."""


def asks_for_host_network(dockerfile: Dockerfile, builder_options: Sequence[str]) -> bool:
    """Whether a build or one of its steps asks for the host's network. In a build without a network, none can."""
    if NO_NETWORK in builder_options:
        return False
    return HOST_NETWORK in builder_options or has_host_step(dockerfile)


def downloads_from_loopback(dockerfile: Dockerfile) -> bool:
    """Whether the builder, which has the machine's network and the user's rights, would fetch a URL on loopback."""
    addresses = [address for host, _ in _endpoints_in(spelled_downloads(dockerfile)) for address in addresses_of(host)]
    return any(address.is_loopback or address.is_unspecified for address in addresses)


def spelled_downloads(dockerfile: Dockerfile) -> list[str]:
    """Return the URLs that the Dockerfile tells the builder itself to fetch: those of ``ADD`` and of named contexts."""
    steps = [
        step for stage in dockerfile.needed_stages() for step in dockerfile.expanded(stage) if step.keyword == "ADD"
    ]
    sources = [path for step in steps for path in paths_of(step)[:-1]]
    triggers = [trigger.split() for trigger in dockerfile.own_triggers()]
    sources += [word.strip("\"'[],") for keyword, *words in triggers if keyword.upper() == "ADD" for word in words]
    return [source for source in (*sources, *dockerfile.used_contexts().values()) if "://" in source]


def host_network_refusal(asker: str) -> InvalidArgumentError:
    remedy = "allow it with --network=host, or in a Compose file with build.network: host"
    return InvalidArgumentError(f"{asker} asks for the host's network, which the build is not granted: {remedy}")


def has_host_step(dockerfile: Dockerfile) -> bool:
    """Whether the Dockerfile has a ``RUN --network=host`` that the build runs."""
    flags = [flag for stage in dockerfile.needed_stages() for step in stage.instructions for flag in step.flags]
    flags += [word for trigger in dockerfile.own_triggers() for word in trigger.split()]
    return any(re.fullmatch(r"""--network=["']?host["']?""", flag) for flag in flags)


def loopback_servers(dockerfile: Dockerfile, grants: NetworkGrants) -> list[LoopbackServer]:
    """Return those of a build's proxies and mirrors that are on loopback."""
    return on_loopback(servers_of_build(dockerfile, grants))


def servers_of_build(dockerfile: Dockerfile, grants: NetworkGrants) -> list[ConfiguredServer]:
    """Return the proxies and mirrors that this machine's settings or the command line name.

    The Dockerfile decides only which tools' settings count. No URL of its own, or of a project's files, does.
    """
    settings = tool_settings(dockerfile.text, os.environ, with_logins=False)
    mirrors = [settings.variables.get(name, "") for name in ("GOPROXY", "GOSUMDB")]
    mirrors += [settings.files.get(name, b"").decode(errors="replace") for name in _FILES_WITH_MIRRORS]
    return configured_servers([*os.environ.items(), *grants.build_args.items()], mirrors)


def configured_servers(variables: Iterable[tuple[str, str]], mirrors: Iterable[str]) -> list[ConfiguredServer]:
    """Return the proxies and mirrors that ``variables`` name, and the servers of all URLs in the texts ``mirrors``."""
    named = [(name.upper(), value) for name, value in variables]
    proxies = [value if "://" in value else f"http://{value}" for name, value in named if name in _PROXIES]
    mirrors = [*(value for name, value in named if name in _MIRRORS), *mirrors]
    # A proxy may admit only 127.0.0.1. Sextant's registry tells by the address that it must act only as a mirror.
    servers = [ConfiguredServer(host, port, "") for host, port in _endpoints_in(proxies)]
    servers += [ConfiguredServer(host, port, BUILD_STEPS_ADDRESS) for host, port in _endpoints_in(mirrors)]
    return list({(server.host, server.port): server for server in servers}.values())


def on_loopback(servers: Iterable[ConfiguredServer]) -> list[LoopbackServer]:
    """Return those of the servers whose host is ``localhost`` or an address of loopback."""
    found = []
    for host, port, source in servers:
        with contextlib.suppress(ValueError):  # the name of another machine
            if host == "localhost":
                found.append(LoopbackServer("127.0.0.1", port, ("127.0.0.1", "::1"), source))
            elif (address := ip_address(host)).is_loopback:
                found.append(LoopbackServer(str(address), port, (str(address),), source))
    return list({(server.address, server.port): server for server in found}.values())


def addresses_of(host: str) -> set[IPv4Address | IPv6Address]:
    """Return a host's addresses. It has none if only a proxy can resolve its name."""
    try:
        return {ip_address(address[0]) for *_, address in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)}
    except socket.gaierror, UnicodeError:
        return set()


def _endpoints_in(texts: Iterable[str]) -> Iterator[tuple[str, int]]:
    for url in _URL.findall("\n".join(texts)):
        with contextlib.suppress(ValueError):  # no URL that a tool could use
            parts = urlsplit(url)
            yield parts.hostname or "", parts.port or _DEFAULT_PORTS.get(parts.scheme, _SOCKS_PORT)
