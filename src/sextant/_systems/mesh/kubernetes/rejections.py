"""Shares what proxies have rejected among the mesh's replicas, since only the leader writes the objects' status.

Each replica keeps its own entry of one ConfigMap while it has rejections. The entry of a replica that is gone expires.
"""

import asyncio
import logging
import secrets
from collections.abc import Callable, Iterable, Iterator
from typing import Final

import msgspec

from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.kube.client.lookup import ensure
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.mesh.model.push_context import World

_NAMESPACE: Final = "kube-system"
_NAME: Final = "sextant-mesh-rejections"
_KEY: Final = "rejections.v1"
_RETRY_SECONDS = 5.0
_RENEW_SECONDS: Final = 30.0
_LIFETIME_SECONDS: Final = 120.0
_MAX_OBJECTS: Final = 100  # of a replica, so that several fit into a ConfigMap

logger = logging.getLogger("sextant.mesh")


class _Entry(msgspec.Struct):
    expires: float
    objects: dict[str, str]


class SharedRejections:
    """Publishes the objects and messages that ``own`` yields, and reads those of the other replicas."""

    def __init__(self, client: RestClient, world: World, own: Callable[[], Iterable[tuple[str, str]]]) -> None:
        self._client = client
        self._world = world
        self._own = own
        self._identity = secrets.token_hex(8)
        self._published: dict[str, str] = {}
        self._is_outdated = asyncio.Event()

    def changed(self) -> None:
        if self._to_publish() != self._published:
            self._is_outdated.set()

    def of_all_replicas(self) -> Iterator[tuple[str, str]]:
        record = self._world.peek("ConfigMap", _NAMESPACE, _NAME)
        for entry in self._others(record.spec.get(_KEY) if record else None).values():
            yield from entry.objects.items()
        yield from self._own()

    async def run(self) -> None:
        async for attempt in every(
            _RENEW_SECONDS,
            "report of rejections",
            self._client.clock,
            logger,
            first_after=0,
            retry_after=_RETRY_SECONDS,
            wake=self._is_outdated,
        ):
            self._is_outdated.clear()
            with attempt:
                objects = self._to_publish()
                if objects or self._published:
                    await self._publish(objects)
                    self._published = objects

    def _to_publish(self) -> dict[str, str]:
        return dict(sorted(dict(self._own()).items())[:_MAX_OBJECTS])

    async def _publish(self, objects: dict[str, str]) -> None:
        stored = await ensure(self._client, CONFIGMAPS, {"metadata": {"name": _NAME, "namespace": _NAMESPACE}})
        data = stored.get("data") or {}
        entries = self._others(data.get(_KEY))
        if objects:
            entries[self._identity] = _Entry(self._client.clock.now() + _LIFETIME_SECONDS, objects)
        await self._client.update(CONFIGMAPS, stored | {"data": data | {_KEY: msgspec.json.encode(entries).decode()}})

    def _others(self, text: str | None) -> dict[str, _Entry]:
        try:
            entries = msgspec.json.decode(text or "{}", type=dict[str, _Entry])
        except msgspec.DecodeError as error:
            logger.warning("ConfigMap %s/%s is ignored: %s", _NAMESPACE, _NAME, error)
            return {}
        now = self._client.clock.now()
        return {name: entry for name, entry in entries.items() if name != self._identity and entry.expires > now}
