"""The metrics that are read from the store at each scrape: its size, and the objects of each resource."""

import logging
from typing import Final

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.instruments import Meter
from sextant._systems.etcd.engine import Engine, RangeRequest, StoreError, prefix_end
from sextant._systems.kubernetes.apiserver.objects.builder import ResourceBuilder
from sextant._systems.kubernetes.apiserver.objects.resources import RegisteredResource, ResourceRegistry

_WAIT_SECONDS: Final = 2.0
_log = logging.getLogger("sextant.apiserver")


async def storage_lines(
    engine: Engine, registry: ResourceRegistry, builder: ResourceBuilder, clock: Clock
) -> list[str]:
    """Render the families. What the store does not tell in time is left out, so that an outage can be scraped."""
    meter = Meter()
    size = meter.gauge("apiserver_storage_size_bytes", "Size of the store's files.", "storage_cluster_id")
    objects = meter.gauge("apiserver_resource_objects", "Stored objects.", "group", "resource")
    former = meter.gauge("apiserver_storage_objects", "Stored objects.", "resource")
    stored: dict[bytes, RegisteredResource] = {}
    for registered in sorted(registry.all(), key=lambda one: one.key):
        kind = registered.store.kind
        if builder.kinds.get(kind.prefix) is kind:
            stored.setdefault(kind.prefix, registered)
    try:
        async with timeout(clock, _WAIT_SECONDS):
            size.set((await engine.status()).size_bytes, "etcd-0")
            for prefix, registered in stored.items():
                cache = registered.store.kind.cache
                count = cache.count if cache.revision else await _count(engine, prefix)
                objects.set(count, registered.resource.group, registered.resource.plural)
                former.set(count, registered.group_resource)
    except (StoreError, TimeoutError) as error:
        _log.info("the metrics of the store are incomplete: %r", error)
    return meter.lines()


async def _count(engine: Engine, prefix: bytes) -> int:
    return (await engine.range(RangeRequest(prefix, prefix_end(prefix), count_only=True))).count
