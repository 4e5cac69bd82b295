"""Factories of the store components: embedded, backed by a remote etcd, or a standalone server."""

import importlib
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl, urlsplit

import msgspec

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.registry import Deps, Factory
from sextant._shared.wire.http.server import TCPListener, UnixListener
from sextant._shared.wire.tls import ClientTLS, ServerTLS
from sextant._systems.etcd.auth.access import TOKEN_SECONDS
from sextant._systems.etcd.disk.wal import Durability, FileOptions
from sextant._systems.etcd.embedded import PROGRESS_SECONDS, QUOTA_BYTES, EmbeddedEngine, EngineOptions
from sextant._systems.etcd.local import local_engine
from sextant._systems.etcd.maintenance import AutoCompaction
from sextant._systems.etcd.validation import RequestLimits

if TYPE_CHECKING:
    from sextant._systems.etcd.etcd_client.engine import EtcdEngine
    from sextant._systems.etcd.server import StoreServer

SCHEME = "etcd://"


class StoreConfig(msgspec.Struct, frozen=True):
    """Selects the store: embedded in ``directory``, which is created if needed, or remote at ``endpoints``."""

    directory: Path = Path("sextant-store")
    quota_bytes: int = QUOTA_BYTES
    durability: Durability = Durability.FULL
    allow_network_file_system: bool = False
    endpoints: tuple[str, ...] = ()
    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""
    request_timeout_seconds: float = 0.0
    """The deadline that the store's user sets itself. If given, a slow remote store is awaited beyond it."""


class StoreServerConfig(msgspec.Struct, frozen=True):
    """Settings of the store server. It listens on ``http://``, ``https://`` (with both files) or ``unix:///path`` URLs.

    ``monitoring`` URLs serve only health and metrics. ``advertised`` are the client URLs to report, by default the
    listening ones, and ``peers`` the peer URLs. ``origins`` are allowed by CORS on the JSON API.
    ``compact_after_seconds`` and ``compact_after_revisions`` enable auto-compaction; 0 leaves it to clients.
    ``etcd_wal`` is the ``--wal-dir`` of an etcd whose data is to be imported; it is only read.
    """

    directory: Path = Path("sextant-store")
    name: str = "sextant"
    listen: tuple[str, ...] = ("http://127.0.0.1:2379",)
    monitoring: tuple[str, ...] = ()
    advertised: tuple[str, ...] = ()
    peers: tuple[str, ...] = ()
    origins: tuple[str, ...] | None = None
    cert_file: str = ""
    key_file: str = ""
    client_ca_file: str = ""
    quota_bytes: int = QUOTA_BYTES
    durability: Durability = Durability.FULL
    allow_network_file_system: bool = False
    compact_after_seconds: float = 0.0
    compact_after_revisions: int = 0
    progress_seconds: float = PROGRESS_SECONDS
    token_seconds: float = TOKEN_SECONDS
    limits: RequestLimits = RequestLimits()
    etcd_wal: Path | None = None
    ciphers: str = ""
    """The cipher suites of TLS 1.2, as an OpenSSL cipher list."""
    only_tls13: bool = False


def cluster_at(url: str) -> StoreConfig:
    """Parse an ``etcd://HOST:PORT,HOST:PORT,...`` URL.

    TLS files follow as ``?ca=FILE&cert=FILE&key=FILE``: the CA, and the client's certificate and key.

    Raises:
        ValueError: the URL is malformed.

    """
    members, _, query = url.removeprefix(SCHEME).partition("?")
    endpoints = tuple(part.strip() for part in members.split(",") if part.strip())
    if not url.startswith(SCHEME) or not endpoints:
        raise ValueError(f"{url!r} does not name a store: want etcd://HOST:PORT,HOST:PORT,...")
    files = dict(parse_qsl(query, keep_blank_values=True, strict_parsing=bool(query)))
    unknown = files.keys() - {"ca", "cert", "key"}
    if unknown:
        raise ValueError(f"{url!r} has the unknown option {min(unknown)!r}: want ca, cert or key")
    if ("cert" in files) != ("key" in files):
        raise ValueError(f"{url!r} has a certificate without its key, or a key without its certificate")
    return StoreConfig(
        endpoints=endpoints,
        ca_file=files.get("ca", ""),
        cert_file=files.get("cert", ""),
        key_file=files.get("key", ""),
    )


def create_engine(config: StoreConfig, _: Deps) -> EmbeddedEngine | EtcdEngine:
    if config.endpoints:
        return _etcd_engine(config)
    return _embedded(config.directory, config, EngineOptions(quota_bytes=config.quota_bytes))


def create_server(config: StoreServerConfig, _: Deps) -> StoreServer:
    kept = AutoCompaction(config.compact_after_seconds, config.compact_after_revisions)
    options = EngineOptions(config.quota_bytes, kept, progress_seconds=config.progress_seconds, limits=config.limits)
    engine = _embedded(config.directory, config, options, config.etcd_wal)
    # loaded only here: an embedded store must not wait for the whole of etcd's API at its start
    server: type[StoreServer] = importlib.import_module("sextant._systems.etcd.server").StoreServer
    return server(
        engine,
        [_listener(url, config) for url in config.listen],
        monitoring=[_listener(url, config) for url in config.monitoring],
        name=config.name,
        advertised=config.advertised,
        token_seconds=config.token_seconds,
        peers=config.peers,
        origins=config.origins,
    )


def _listener(url: str, config: StoreServerConfig) -> TCPListener | UnixListener:
    parts = urlsplit(url)
    if parts.scheme == "unix" and parts.path:
        return UnixListener(parts.path)
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.port is None or parts.path not in ("", "/"):
        raise ConfigError(f"cannot listen at {url!r}: want http://HOST:PORT, https://HOST:PORT or unix:///PATH")
    if parts.scheme == "http":
        return TCPListener(parts.hostname, parts.port)
    if not config.cert_file or not config.key_file:
        raise ConfigError(f"cannot listen at {url!r} without a certificate and its key")
    authority = config.client_ca_file or None
    # as etcd does: whoever names an authority for clients wants no others
    tls = ServerTLS(
        config.cert_file,
        config.key_file,
        authority,
        requires_client_cert=authority is not None,
        ciphers=config.ciphers,
        only_tls13=config.only_tls13,
    )
    return TCPListener(parts.hostname, parts.port, tls)


def _embedded(
    directory: Path, config: StoreConfig | StoreServerConfig, options: EngineOptions, etcd_wal: Path | None = None
) -> EmbeddedEngine:
    files = FileOptions(config.durability, config.allow_network_file_system)
    return local_engine(directory, SystemClock(), options, files, etcd_wal=etcd_wal)


def _etcd_engine(config: StoreConfig) -> EtcdEngine:
    client = importlib.import_module("sextant._systems.etcd.etcd_client")
    tls = None
    if config.ca_file or config.cert_file:
        tls = ClientTLS(
            ca_file=config.ca_file or None, cert_file=config.cert_file or None, key_file=config.key_file or None
        )
    # The user's own deadline is to pass first, and its background work keeps the usual time.
    deadline = config.request_timeout_seconds
    wait_seconds = max(deadline + 1, client.EtcdOptions().total_seconds) if deadline else 0.0
    engine: EtcdEngine = client.EtcdEngine(config.endpoints, client.EtcdOptions(tls=tls, wait_seconds=wait_seconds))
    return engine


STORE: Factory[StoreConfig, EmbeddedEngine | EtcdEngine] = Factory("system", "store", StoreConfig, create_engine)
SERVER: Factory[StoreServerConfig, StoreServer] = Factory("system", "store-server", StoreServerConfig, create_server)
