"""Opening a store by location: an unused data directory, or an ``etcd://`` URL."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from sextant.foundation.errors import SextantError
from sextant.foundation.lifecycle import StandaloneHost
from sextant.store.engine import Engine
from sextant.store.factory import SCHEME, StoreConfig, cluster_at, create_engine


@asynccontextmanager
async def engine_of(place: str) -> AsyncIterator[Engine]:
    """Open a storage engine for a data directory or an ``etcd://`` URL."""
    try:
        config = cluster_at(place) if place.startswith(SCHEME) else StoreConfig(Path(place))
    except ValueError as error:
        raise SextantError(str(error)) from None
    engine = create_engine(config, {})
    async with StandaloneHost("store") as host:
        await engine.start(host)
        try:
            yield engine
        finally:
            await engine.stop()
