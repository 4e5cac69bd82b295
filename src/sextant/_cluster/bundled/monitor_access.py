"""Grants the metrics server read access to exactly the Secrets and ConfigMaps that monitors name.

The metrics server may read no other Secret and cannot create a monitor, so it cannot widen its own access.
"""

import asyncio
from collections.abc import Iterator
from functools import partial
from typing import Final

from sextant._cluster.bundled.access import grant_reads
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.controller.runner import Runner
from sextant._shared.kube.client.monitoring import POD_MONITORS, SERVICE_MONITORS
from sextant._shared.kube.client.rest import RestClient

_USER: Final = "system:sextant:metrics"


async def grant_monitor_access(client: RestClient) -> None:
    """Keep a Role and a RoleBinding for each monitor that names credentials, until cancelled. The monitor owns both."""
    async with asyncio.TaskGroup() as tasks:
        for resource in (SERVICE_MONITORS, POD_MONITORS):
            informer = SharedInformer(client, resource)
            runner = Runner(f"{resource.plural}-access", partial(_sync, client, informer), client.clock)
            runner.watch(informer)
            tasks.create_task(informer.run())
            tasks.create_task(runner.run())


async def _sync(client: RestClient, informer: SharedInformer, key: str) -> None:
    if (monitor := informer.store.get(key)) is not None:
        await grant_reads(client, _USER, monitor, _references(monitor.get("spec")), "monitor-access")


def _references(value: object, field: str = "") -> Iterator[tuple[str, str]]:
    """Yield the resource and name of each key selector (``name`` and ``key``) in a part of a monitor's spec."""
    if isinstance(value, list):
        for item in value:
            yield from _references(item)
    elif isinstance(value, dict):
        if "key" in value and isinstance(name := value.get("name"), str) and name:
            yield "configmaps" if field == "configMap" else "secrets", name
        for key, item in value.items():
            yield from _references(item, key)
