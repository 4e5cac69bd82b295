"""Registry access settings: Docker's logins and credential helpers, mirrors and plain-HTTP hosts."""

import logging
import os
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.oci.documents import decode, from_base64
from sextant._shared.images.oci.reference import DEFAULT_HOST, Reference
from sextant._shared.images.remote.auth import Credentials
from sextant._shared.images.remote.cluster_route import ClusterRoute
from sextant._shared.images.remote.control_planes import loopback_port
from sextant._shared.images.remote.credential_helpers import ask_helper
from sextant._shared.images.remote.hosts import PUSH, RegistryHost, canonical_host, hosts_of, is_configured
from sextant._shared.images.remote.repository import Repository
from sextant._shared.images.remote.resolver import Registry
from sextant._shared.wire.egress import EgressDeniedError, EgressPolicy, entry_for
from sextant._shared.wire.http.proxies import is_loopback

HOSTS_DIRECTORIES = (Path("/etc/containerd/certs.d"), Path("/etc/docker/certs.d"))
HUB_NAMES = (DEFAULT_HOST, "index.docker.io", "registry-1.docker.io")
_VARIABLE = "DOCKER_AUTH_CONFIG"

logger = logging.getLogger("sextant.images.remote")


@dataclass(frozen=True, slots=True)
class Access:
    """Registry access settings.

    ``credentials`` are keyed by host or ``host/path``. Loopback and ``insecure`` hosts may use plain HTTP.
    """

    credentials: Mapping[str, Credentials] = field(default_factory=dict)
    insecure: Sequence[str] = ()
    hosts_directories: Sequence[Path] = HOSTS_DIRECTORIES
    clock: Clock = field(default_factory=SystemClock)
    egress: EgressPolicy | None = None
    """The egress policy for an image named by a tenant. It covers the registry, its token server and its redirects."""
    helpers: Mapping[str, str] = field(default_factory=dict)
    """The credential helper of each host; that of "" serves all others. Only a user's own commands have any."""
    cluster_route: ClusterRoute | None = None
    """Lets an image with a loopback name be read from whichever control plane has it, as nodes do."""

    async def login(self, host: str, path: str) -> Credentials:
        """Return the credentials for the repository ``path`` on ``host``: its helper's, else the closest entry's."""
        host = canonical_host(host)
        if (helper := self.helpers.get(host, self.helpers.get(""))) and (login := await ask_helper(helper, host)):
            return login
        return self._entry(host, path)

    def _entry(self, host: str, path: str) -> Credentials:
        entries = {_entry_key(key): login for key, login in self.credentials.items() if login != Credentials()}
        fitting = [key for key in entries if f"{canonical_host(host)}/{path}/".startswith(f"{key}/")]
        return entries[max(fitting, key=len)] if fitting else Credentials()

    async def _holders(self, reference: Reference, directories: Sequence[Path]) -> list[RegistryHost]:
        """Return the control planes that have the image, the one with the latest push first."""
        port = loopback_port(reference)
        if self.cluster_route is None or not port or is_configured(reference.host, directories):
            return []
        if self.egress is not None:
            try:
                await self.egress.resolve(reference.host.partition(":")[0], int(port))
            except EgressDeniedError:  # the request to this machine's registry reports it
                return []
        control_planes = await self.cluster_route()
        login = await self.login(reference.host, reference.path)
        return (await control_planes.locate(reference, login, self.clock)).hosts

    @asynccontextmanager
    async def open(self, reference: Reference) -> AsyncIterator[Repository]:
        """Yield the repository of ``reference``. Each host, mirror or redirect target gets only its own login."""
        host = reference.host
        plain = is_loopback(host) or host in self.insecure
        # The folders of containerd and Docker may be closed to this user, and then hold the settings of others.
        closed = [directory for directory in HOSTS_DIRECTORIES if not os.access(directory, os.X_OK)]
        directories = [directory for directory in self.hosts_directories if directory not in closed]
        servers = hosts_of(host, directories, plain_http=plain)
        logins = partial(self.login, path=reference.path)
        holders = await self._holders(reference, directories)
        if holders:
            servers = [replace(server, capabilities=frozenset({PUSH})) for server in servers]
        async with AsyncExitStack() as stack:
            registries = []
            for holder in holders:
                is_last = holder is holders[-1]
                registries.append(
                    Registry(host, Credentials(), self.clock, plain_http=False, server=holder, is_last=is_last)
                )
                stack.push_async_callback(registries[-1].close)
            for server in servers:
                entry, egress = self._entry(server.host, reference.path), self.egress
                if egress is not None and (not server.serves(host) or is_configured(host, directories)):
                    egress = egress.trusting(entry_for(server.origin))  # the administrator's choice
                registries.append(
                    Registry(
                        host,
                        entry if entry.registry_token else Credentials(),  # a token waits for no challenge
                        self.clock,
                        plain_http=plain,
                        server=server,
                        is_last=server is servers[-1],
                        egress=egress,
                        logins=logins,
                    )
                )
                stack.push_async_callback(registries[-1].close)
            yield Repository(reference, registries)


@dataclass(frozen=True, slots=True)
class _DockerConfig:
    auths: dict[str, JSONObject] | None = None


@dataclass(frozen=True, slots=True)
class _HelperConfig:
    credsStore: str | None = None  # noqa: N815 - Docker's name
    credHelpers: dict[str, str] | None = None  # noqa: N815 - Docker's name


def _entry_key(url: str) -> str:
    """Return ``host`` or ``host/path`` for a key of Docker's ``config.json``, which may be a URL."""
    host, slash, path = url.rpartition("://")[2].rstrip("/").removesuffix("/v1").removesuffix("/v2").partition("/")
    return canonical_host(host) + slash + path


def parse_docker_config(data: bytes, place: str) -> dict[str, Credentials]:
    logins: dict[str, Credentials] = {}
    for url, entry in (decode(data, _DockerConfig, place).auths or {}).items():
        tokens = {"identityToken": entry.get("identitytoken"), "registryToken": entry.get("registrytoken")}
        try:
            login = replace(Credentials.from_cri(entry | tokens), source=place)
        except ValueError as problem:
            raise InvalidArgumentError(f"{place}: auths[{url!r}].auth is not base64") from problem
        if login != Credentials() or _entry_key(url) not in logins:
            logins[_entry_key(url)] = login
    return logins


def _user_config() -> tuple[bytes, str]:
    """Return the content and the path of the current user's ``config.json``. A missing or blank one is empty."""
    file = Path(os.environ.get("DOCKER_CONFIG") or Path.home() / ".docker") / "config.json"
    try:
        data = file.read_bytes()
    except (FileNotFoundError, NotADirectoryError) as absence:
        if cause := presence.why_dangling(file):
            raise InvalidArgumentError(f"cannot read configuration file {file}: {cause}") from absence
        data = b""
    except OSError as problem:
        logger.warning("the logins in %s are not used: %s", file, problem.strerror)
        data = b""
    return data if data.strip() else b"{}", str(file)


def _variable_logins() -> dict[str, Credentials]:
    """Return the logins in ``DOCKER_AUTH_CONFIG``. As for Docker's client, a malformed value is only a warning."""
    try:
        logins = parse_docker_config(os.fsencode(os.environ.get(_VARIABLE, "")).strip() or b"{}", _VARIABLE)
    except InvalidArgumentError:  # its text might quote a password
        logger.warning('%s is not used: want JSON such as {"auths": {"HOST": {"auth": "BASE64"}}}', _VARIABLE)
        return {}
    return {key: login for key, login in logins.items() if login != Credentials()}


def _with_variable_logins(stored: dict[str, Credentials]) -> dict[str, Credentials]:
    """Add the logins of ``DOCKER_AUTH_CONFIG`` for the hosts that have none.

    Docker prefers the variable. But a CI job often has a login for pulls in it, and runs ``docker login`` to push.
    """
    added = {key: login for key, login in _variable_logins().items() if stored.get(key, Credentials()) == Credentials()}
    return stored | added


def user_credentials() -> dict[str, Credentials]:
    """Return the current user's registry credentials: those of ``docker login``, else of ``DOCKER_AUTH_CONFIG``."""
    return _with_variable_logins(parse_docker_config(*_user_config()))


def user_access(insecure: Sequence[str] = (), hosts_directories: Sequence[Path] = HOSTS_DIRECTORIES) -> Access:
    """Return the access settings for a user's own command, with ``docker login`` and credential helpers."""
    data, file = _user_config()
    config = decode(data, _HelperConfig, file)
    helpers = {_entry_key(url): name for url, name in (config.credHelpers or {}).items()}
    helpers |= {"": config.credsStore} if config.credsStore else {}
    if paths := [name for name in helpers.values() if "/" in name]:
        raise InvalidArgumentError(f"{file}: the credential helper {paths[0]!r} is a path, want its name")
    logins = _with_variable_logins(parse_docker_config(data, file))
    return Access(logins, insecure, hosts_directories, helpers=helpers)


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
