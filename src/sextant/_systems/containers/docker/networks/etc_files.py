"""A container's /etc/hosts and /etc/resolv.conf. They are bind mounts, so they are changed in place."""

from collections.abc import Iterable, Sequence
from pathlib import Path

from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.errors import DockerError
from sextant._systems.containers.docker.networks.endpoints import plugged
from sextant._systems.containers.docker.networks.network import PREDEFINED
from sextant._systems.kubernetes.node.dns.resolvconf import ResolverSettings
from sextant._systems.kubernetes.node.net.docker_resolver import ADDRESS

NAMES = ("hosts", "resolv.conf")
_MACHINE_HOSTS = Path("/etc/hosts")
_MAX_EDITED_BYTES = 16 << 20
_STANDARD_HOSTS = (
    "127.0.0.1\tlocalhost",
    "::1\tlocalhost ip6-localhost ip6-loopback",
    "fe00::0\tip6-localnet",
    "ff00::0\tip6-mcastprefix",
    "ff02::1\tip6-allnodes",
    "ff02::2\tip6-allrouters",
)


def hosts(container: Container, host_gateway: str, linked: Iterable[str]) -> list[str]:
    """Return the lines of /etc/hosts. ``linked`` are those of legacy links."""
    lines = list(_STANDARD_HOSTS)
    extra_hosts = container.host_config.get("ExtraHosts") or ()
    if "host" in container.networks and not extra_hosts and _MACHINE_HOSTS.exists():
        return _MACHINE_HOSTS.read_text(errors="replace").splitlines()
    for entry in extra_hosts:
        name, _, address = entry.partition(":")
        lines.append(f"{host_gateway if address == 'host-gateway' else address}\t{name}")
    lines += linked
    own_name = full_name(container)
    names = " ".join(dict.fromkeys((own_name, own_name.partition(".")[0])))
    return lines + [f"{endpoint.address}\t{names}" for endpoint in plugged(container).values()]


def full_name(container: Container) -> str:
    return ".".join(filter(None, (container.config["Hostname"], container.config.get("Domainname"))))


def needs_resolver(container: Container, machine: ResolverSettings) -> bool:
    """Whether a container is on a user-defined network, or could reach no name server by itself."""
    has_servers = container.host_config.get("Dns") or machine.reachable_by_pods
    return any(name not in PREDEFINED or not has_servers for name in plugged(container))


def resolv_conf(container: Container, machine: ResolverSettings, *, has_resolver: bool) -> list[str]:
    """Return the lines of /etc/resolv.conf."""
    own = container.host_config
    servers = own.get("Dns") or (machine.servers if "host" in container.networks else machine.reachable_by_pods)
    searches = [domain for domain in own.get("DnsSearch") or machine.searches if domain != "."]
    options = list(own.get("DnsOptions") or machine.options)
    if has_resolver and not any(option.startswith("ndots:") for option in options):
        options.append("ndots:0")
    lines = [f"nameserver {server}" for server in ([ADDRESS] if has_resolver else servers)]
    return lines + [" ".join([key, *words]) for key, words in (("search", searches), ("options", options)) if words]


def write(path: Path, lines: Iterable[str]) -> None:
    """Replace a file's content. Unlike truncating it first, this never shows an empty file to the container."""
    path.touch()
    path.chmod(0o644)
    with path.open("r+", encoding="utf-8", errors="surrogateescape") as file:
        file.write("".join(f"{line}\n" for line in lines))
        file.truncate()


def edit(path: Path, before: Sequence[str], after: Sequence[str]) -> None:
    """Apply the difference between two lists of lines to a file, and keep what the container has written there."""
    with path.open("rb") as file:
        content = file.read(_MAX_EDITED_BYTES + 1)
    if len(content) > _MAX_EDITED_BYTES:
        raise DockerError(f"the container's /etc/{path.name} has over 16 MiB, and is not updated")
    old = set(before)
    removed = old - set(after)
    kept = [line for line in content.decode(errors="surrogateescape").splitlines() if line not in removed]
    write(path, kept + [line for line in after if line not in old])
