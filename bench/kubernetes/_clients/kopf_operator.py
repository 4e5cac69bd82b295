"""The operator of ``sextant_operator`` with kopf and lightkube. Unlike that one, it does not watch its ConfigMaps."""

import asyncio
from typing import Any

import kopf
from lightkube import AsyncClient
from lightkube.resources.core_v1 import ConfigMap

client: Any = AsyncClient(field_manager="pages")
slots = asyncio.Semaphore(8)  # kopf calls all handlers at once, and httpx's pool is slow with a long queue


async def configure(settings: Any, **_: Any) -> None:
    settings.posting.enabled = False  # Sextant's operator records no events either


async def publish(name: str, spec: Any, patch: Any, **_: Any) -> None:
    child = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": dict(spec)}
    kopf.adopt(child)
    async with slots:
        await client.apply(ConfigMap.from_dict(child), force=True)
    patch.status["entries"] = len(spec)


kopf.on.startup()(configure)
kopf.on.create("bench.example", "v1", "pages")(publish)
