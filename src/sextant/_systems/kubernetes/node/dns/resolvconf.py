"""The host's resolv.conf, reread when it changes. Upstream counterpart: kubelet's ``parseResolvConf``."""

from collections.abc import Collection
from dataclasses import dataclass
from ipaddress import ip_address
from pathlib import Path

from sextant._shared.wire.urls import is_ip_address

HOST_FILE = Path("/etc/resolv.conf")
# Where systemd-resolved names the servers behind its stub on 127.0.0.53, which no pod can reach.
BEHIND_STUB = Path("/run/systemd/resolve/resolv.conf")
STUB = "127.0.0.53"
MAX_BYTES = 10 << 20


@dataclass(frozen=True, slots=True)
class ResolverSettings:
    """A parsed resolv.conf. If an option is repeated, the last one wins."""

    servers: tuple[str, ...] = ()
    searches: tuple[str, ...] = ()
    options: tuple[str, ...] = ()

    @property
    def reachable_by_pods(self) -> tuple[str, ...]:
        """The name servers that pods can reach: those with a non-loopback IPv4 address."""
        addresses = [(server, ip_address(server.partition("%")[0])) for server in self.servers]
        return tuple(one for one, address in addresses if address.version == 4 and not address.is_loopback)


def parse_resolv_conf(text: str) -> ResolverSettings:
    """Parse a resolv.conf, skipping name servers that are not valid addresses."""
    servers: list[str] = []
    searches: tuple[str, ...] = ()
    options: dict[str, str] = {}
    for line in text.splitlines():
        words = line.split()
        if words[:1] == ["nameserver"] and len(words) > 1 and is_ip_address(words[1].partition("%")[0]):
            servers.append(words[1])
        elif words[:1] == ["search"]:
            searches = tuple(word.removesuffix(".") for word in words[1:] if word != ".")
        elif words[:1] == ["options"]:
            options |= {word.partition(":")[0]: word for word in words[1:]}
    return ResolverSettings(tuple(servers), searches, tuple(options.values()))


def read_resolv_conf(path: Path = HOST_FILE, behind_stub: Path = BEHIND_STUB) -> ResolverSettings:
    """Read the host's resolv.conf at ``path``.

    If it names only systemd-resolved's stub, the file ``behind_stub``, which lists the real resolvers, is read instead.
    """
    found = _read(path)
    return _read(behind_stub) if found.servers == (STUB,) and behind_stub.exists() else found


def upstream_resolvers(own: Collection[str], path: Path = HOST_FILE, behind_stub: Path = BEHIND_STUB) -> list[str]:
    """Return the resolvers to which cluster DNS, which has the addresses ``own``, forwards at present.

    It runs on the host, so it asks systemd-resolved's stub first: only the stub knows the servers of single domains, as
    of a VPN. The servers behind the stub follow, in case it is down. A stub that would ask cluster DNS is left out.
    """
    servers = _read(path).servers
    behind = _read(behind_stub).servers if STUB in servers else ()
    looping = {*own, *([STUB] if any(server in own for server in behind) else [])}
    return [server for server in dict.fromkeys(servers + behind) if server not in looping]


def _read(path: Path) -> ResolverSettings:
    try:
        with path.open("rb") as file:
            return parse_resolv_conf(file.read(MAX_BYTES).decode(errors="replace"))
    except FileNotFoundError:
        return ResolverSettings()
