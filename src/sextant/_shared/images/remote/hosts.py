"""Registry host configuration: mirrors and certificates from containerd's ``hosts.toml``.

Upstream counterpart: containerd's ``core/remotes/docker/config``.
"""

import logging
import posixpath
import tomllib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.go.durations import parse_seconds
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.oci.reference import DEFAULT_HOST
from sextant._shared.wire.tls import ClientTLS

PULL, RESOLVE, PUSH = "pull", "resolve", "push"
_CAPABILITIES = frozenset({PULL, RESOLVE, PUSH, "referrers"})
_HUB = "registry-1.docker.io"
_HUB_ALIASES = (_HUB, "index.docker.io")

logger = logging.getLogger("sextant.images.remote")


@dataclass(frozen=True, slots=True)
class RegistryHost:
    """A registry host or mirror.

    ``client_pairs`` are certificate and key files; ``header`` is sent with every request. A plain-HTTP host that
    ``may_use_tls`` is tried over TLS first. ``tls`` replaces the other TLS settings and the system's CAs.
    """

    host: str
    scheme: str = "https"
    path: str = "/v2"
    capabilities: frozenset[str] = _CAPABILITIES
    ca_files: tuple[Path, ...] = ()
    client_pairs: tuple[tuple[Path, Path], ...] = ()
    skip_verify: bool = False
    header: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    dial_seconds: float = 30.0
    may_use_tls: bool = False
    tls: ClientTLS | None = field(default=None, repr=False)
    is_direct: bool = False
    """Whether the environment's proxy is ignored."""

    @property
    def origin(self) -> str:
        return f"{self.scheme}://{self.host}"

    def serves(self, registry: str) -> bool:
        """Whether this is the registry itself, not a mirror."""
        return canonical_host(self.host) == canonical_host(registry)


def canonical_host(host: str) -> str:
    """Return the one spelling of a registry's host: lower case, without port 443, and ``docker.io`` for Docker Hub."""
    name = host.lower().removesuffix(":443")
    return DEFAULT_HOST if name in _HUB_ALIASES else name


def default_host(registry: str, *, plain_http: bool) -> RegistryHost:
    """Return the registry's own host. One that may speak plain HTTP may also have a certificate that nobody signed."""
    host = _HUB if registry == DEFAULT_HOST else registry
    return RegistryHost(host, "http", skip_verify=True, may_use_tls=True) if plain_http else RegistryHost(host)


def hosts_of(registry: str, directories: Sequence[Path], *, plain_http: bool) -> list[RegistryHost]:
    """Return the mirrors and hosts to try for ``registry``, in order, as the ``certs.d``-style ``directories`` say.

    The default is the registry itself, over HTTP if ``plain_http`` is set.
    """
    own = default_host(registry, plain_http=plain_http)
    for directory in directories:
        for name in (_directory_name(registry), registry, "_default"):
            if presence.is_dir(directory / name) or presence.why_dangling(directory / name):
                return _configured(directory / name, own)
    return [own]


def is_configured(registry: str, directories: Sequence[Path]) -> bool:
    """Whether this registry has its own ``certs.d``-style host directory; ``_default`` does not count."""
    names = (_directory_name(registry), registry)
    return any(presence.is_dir(directory / name) for directory in directories for name in names)


def _directory_name(registry: str) -> str:
    """Return the registry's directory name without a colon, which some file systems forbid."""
    name, colon, port = registry.rpartition(":")
    return f"{name}_{port}_" if colon else registry


def _configured(directory: Path, own: RegistryHost) -> list[RegistryHost]:
    file = directory / "hosts.toml"
    if presence.has_settings(file):
        try:
            return parse_hosts(tomllib.loads(file.read_text()), directory, own)
        except (tomllib.TOMLDecodeError, UnicodeDecodeError, InvalidArgumentError) as problem:
            raise InvalidArgumentError(f"{file}: {problem}") from problem  # or a pull would bypass its mirrors
    return [_with_certificates(directory, own)]


def parse_hosts(document: Mapping[str, Any], directory: Path, own: RegistryHost) -> list[RegistryHost]:
    """Parse a ``hosts.toml`` into its hosts, followed by its ``server``, which defaults to the registry ``own``.

    File paths are relative to ``directory``.

    Raises:
        InvalidArgumentError: a value is invalid.

    """
    tables = document.get("host") or {}
    if not isinstance(tables, dict) or not all(isinstance(table, dict) for table in tables.values()):
        raise InvalidArgumentError("host: want tables of the form [host.URL]")
    hosts = [_host(url, table, directory, own) for url, table in tables.items()]
    return [*hosts, _host(str(document.get("server") or ""), document, directory, own)]


def _host(url: str, table: Mapping[str, Any], directory: Path, own: RegistryHost) -> RegistryHost:
    found = own
    if url:
        parts = urlsplit(url if url.startswith("http") else f"https://{url}")
        if not parts.hostname or parts.scheme not in ("http", "https"):
            raise InvalidArgumentError(f"{url!r} is no URL of a registry")
        path = posixpath.normpath(parts.path) if parts.path.strip("/") else ""
        if not table.get("override_path") and not path.endswith("/v2"):
            path += "/v2"
        may_use_tls = parts.scheme == "http" and any(map(table.get, ("ca", "client", "skip_verify")))
        found = RegistryHost(parts.netloc, parts.scheme, path, may_use_tls=may_use_tls)
        given = table.get("capabilities") or _CAPABILITIES
        if unknown := {str(value).lower() for value in given} - _CAPABILITIES:
            raise InvalidArgumentError(f"unknown capability {min(unknown)} (valid values: {sorted(_CAPABILITIES)})")
        found = replace(found, capabilities=frozenset(str(value).lower() for value in given))
    return replace(
        found,
        ca_files=tuple(directory / path for path in _texts(table.get("ca"), "ca")),
        client_pairs=tuple(_pairs(table.get("client"), directory)),
        skip_verify=bool(table.get("skip_verify")),
        header=tuple(
            (name, listed_value)
            for name, value in (table.get("header") or {}).items()
            for listed_value in _texts(value, name)
        ),
        dial_seconds=_seconds(str(table.get("dial_timeout") or "30s")),
    )


def _texts(value: Any, place: str) -> list[str]:
    values = [] if value is None else value if isinstance(value, list) else [value]
    if not all(isinstance(value, str) for value in values):
        raise InvalidArgumentError(f"{place}: want a text or a list of texts")
    return list(values)


def _pairs(value: Any, directory: Path) -> list[tuple[Path, Path]]:
    """Parse the ``client`` setting of ``hosts.toml`` into (certificate, key) paths. One file may hold both."""
    pairs = []
    for element in value if isinstance(value, list) else [value] if value else []:
        files = _texts(element, "client")
        if not 1 <= len(files) <= 2:
            raise InvalidArgumentError("client: want a file, or pairs of a certificate and its key")
        pairs.append((directory / files[0], directory / (files[-1] or files[0])))
    return pairs


def _seconds(text: str) -> float:
    with suppress(ValueError):
        if (seconds := parse_seconds(text)) >= 0:
            return seconds
    raise InvalidArgumentError(f"dial_timeout: {text!r} is no duration such as 5s")


def _with_certificates(directory: Path, own: RegistryHost) -> RegistryHost:
    """Return the host ``own`` with the TLS files of ``directory``, which is in Docker's ``certs.d`` layout.

    ``*.crt`` files are CAs, and ``*.cert`` files are client certificates with a ``.key`` of the same name.
    """
    certificates = presence.entries(directory, "*.cert")
    keys = (certificate.with_suffix(".key") for certificate in certificates)
    pairs = tuple((one, key if presence.exists(key) else one) for one, key in zip(certificates, keys, strict=True))
    authorities = tuple(presence.entries(directory, "*.crt"))
    return replace(own, ca_files=authorities, client_pairs=pairs, skip_verify=own.skip_verify and not authorities)
