"""Registry access settings: Docker credential files, mirrors and plain-HTTP hosts."""

import os
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from sextant.foundation.clock import Clock, SystemClock
from sextant.foundation.jsonio import JSONObject
from sextant.images.errors import InvalidArgumentError
from sextant.images.oci.documents import decode, from_base64
from sextant.images.oci.reference import DEFAULT_HOST, Reference
from sextant.images.remote.auth import Credentials
from sextant.images.remote.hosts import hosts_of, is_configured
from sextant.images.remote.repository import Repository
from sextant.images.remote.resolver import Registry
from sextant.wire.egress import EgressPolicy, entry_for
from sextant.wire.http.proxies import is_loopback

HOSTS_DIRECTORIES = (Path("/etc/containerd/certs.d"), Path("/etc/docker/certs.d"))
HUB_NAMES = (DEFAULT_HOST, "index.docker.io", "registry-1.docker.io")


@dataclass(frozen=True, slots=True)
class Access:
    """Registry access settings.

    ``credentials`` are keyed by host or ``host/path``. Loopback and ``insecure`` hosts use plain HTTP.
    """

    credentials: Mapping[str, Credentials] = field(default_factory=dict)
    insecure: Sequence[str] = ()
    hosts_directories: Sequence[Path] = HOSTS_DIRECTORIES
    clock: Clock = field(default_factory=SystemClock)
    egress: EgressPolicy | None = None
    """The egress policy for an image named by a tenant. It covers the registry, its token server and its redirects."""

    @asynccontextmanager
    async def open(self, reference: Reference) -> AsyncIterator[Repository]:
        """Yield the repository of ``reference``. Credentials go to the registry itself, never to its mirrors."""
        host = reference.host
        plain = is_loopback(host) or host in self.insecure
        directories = [directory for directory in self.hosts_directories if os.access(directory, os.X_OK)]
        servers = hosts_of(host, directories, plain_http=plain)
        fitting = [place for place in self.credentials if f"{reference.repository}/".startswith(f"{place}/")]
        async with AsyncExitStack() as stack:
            registries = []
            for server in servers:
                shown = self.credentials[max(fitting, key=len)] if fitting and server.serves(host) else Credentials()
                is_last = server is servers[-1]
                egress = self.egress
                if egress is not None and (not server.serves(host) or is_configured(host, directories)):
                    egress = egress.trusting(entry_for(server.origin))  # the administrator's choice
                registries.append(
                    Registry(host, shown, self.clock, plain_http=plain, server=server, is_last=is_last, egress=egress)
                )
                stack.push_async_callback(registries[-1].close)
            yield Repository(reference, registries)


@dataclass(frozen=True, slots=True)
class _DockerConfig:
    auths: dict[str, JSONObject] | None = None


def parse_docker_config(data: bytes, place: str) -> dict[str, Credentials]:
    found = {}
    for url, entry in (decode(data, _DockerConfig, place).auths or {}).items():
        host, slash, path = url.rpartition("://")[2].rstrip("/").removesuffix("/v1").removesuffix("/v2").partition("/")
        tokens = {"identityToken": entry.get("identitytoken"), "registryToken": entry.get("registrytoken")}
        try:
            found[(DEFAULT_HOST if host in HUB_NAMES else host) + slash + path] = Credentials.from_cri(entry | tokens)
        except ValueError as problem:
            raise InvalidArgumentError(f"{place}: auths[{url!r}].auth is not base64") from problem
    return found


def user_credentials() -> dict[str, Credentials]:
    """Return the current user's registry credentials from Docker's ``config.json``, as written by ``docker login``."""
    file = Path(os.environ.get("DOCKER_CONFIG") or Path.home() / ".docker") / "config.json"
    return parse_docker_config(file.read_bytes(), str(file)) if os.access(file, os.R_OK) else {}


def secret_credentials(secrets: Iterable[JSONObject | None]) -> dict[str, Credentials]:
    """Return the credentials in Kubernetes pull secrets; the first secret for a host counts."""
    found: dict[str, Credentials] = {}
    for secret in filter(None, secrets):
        data, place = secret.get("data") or {}, f"secret {secret['metadata']['name']}"
        if ".dockerconfigjson" in data:
            found = parse_docker_config(from_base64(data[".dockerconfigjson"], place), place) | found
        elif ".dockercfg" in data:
            found = parse_docker_config(b'{"auths":%s}' % from_base64(data[".dockercfg"], place), place) | found
    return found
