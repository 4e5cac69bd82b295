"""Opening a store by location: an unused data directory, or an ``etcd://`` URL."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.tls import ClientTLS
from sextant._systems.etcd.embedded import EmbeddedEngine
from sextant._systems.etcd.etcd_client import EtcdEngine, EtcdOptions
from sextant._systems.etcd.factory import SCHEME, StoreConfig, cluster_at, create_engine


@asynccontextmanager
async def engine_of(place: str, options: EtcdOptions | None = None) -> AsyncIterator[EmbeddedEngine | EtcdEngine]:
    """Open a storage engine for a data directory or an ``etcd://`` URL, whose files override those of ``options``."""
    try:
        config = cluster_at(place) if place.startswith(SCHEME) else StoreConfig(Path(place))
    except ValueError as error:
        raise SextantError(str(error)) from None
    engine = _remote(config, options) if config.endpoints and options else create_engine(config, {})
    async with StandaloneHost("store") as host:
        await engine.start(host)
        try:
            yield engine
        finally:
            await engine.stop()


def _remote(config: StoreConfig, options: EtcdOptions) -> EtcdEngine:
    tls = options.tls
    if config.ca_file:
        tls = replace(tls or ClientTLS(), ca_file=config.ca_file)
    if config.cert_file:
        tls = replace(tls or ClientTLS(), cert_file=config.cert_file, key_file=config.key_file)
    return EtcdEngine(config.endpoints, replace(options, tls=tls))
