"""A reflector for the few objects of a resource that no selector can name, such as those with a certain owner."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any, Final, override

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import key_of
from sextant._shared.kube.client.cache.reflector import PAGE_SIZE, Reflector, ReflectorSettings, Sink
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.client.watch import WatchEvent

type MetadataFilter = Callable[[JSONObject], bool]
"""Decides by an object's metadata whether it is cached."""

_FIRST_PAGE_SIZE: Final = 4
_PAGE_BYTES: Final = 512 << 10


class _WholeObjectsNeededError(Exception):
    """An object is to be kept, of which only the metadata was read."""


class FilteringReflector(Reflector):
    """Passes on only the objects that ``keeps`` accepts, and drops the others as they arrive.

    It reads only metadata until it meets the first object to keep. It then lists again, and reads whole objects.
    """

    def __init__(
        self,
        client: RestClient,
        resource: ResourceType[Any, Any],
        sink: Sink,
        keeps: MetadataFilter,
        *,
        namespace: str,
        selection: Selection,
        settings: ReflectorSettings | None,
    ) -> None:
        selection = replace(selection, metadata_only=True)
        super().__init__(client, resource, sink, namespace=namespace, selection=selection, settings=settings)
        self._keeps = keeps
        self._kept: dict[str, JSONObject] = {}

    @override
    async def _list_and_watch(self) -> None:
        try:
            await super()._list_and_watch()
        except _WholeObjectsNeededError:
            self._selection = replace(self._selection, metadata_only=False)
            await super()._list_and_watch()

    @override
    def _is_wanted(self, obj: JSONObject) -> bool:
        if not self._keeps(obj):
            return False
        if self._selection.metadata_only:
            raise _WholeObjectsNeededError
        return True

    @override
    async def _list(self) -> None:
        """List the latest state, in pages that are sized to take little memory."""
        objects: list[JSONObject] = []
        limit, token = _FIRST_PAGE_SIZE, ""
        while True:
            page = await self._client.list(
                self._resource, self._namespace, selection=self._selection, limit=limit, continue_token=token
            )
            objects += filter(self._is_wanted, page.get("items") or ())
            token = page["metadata"].get("continue", "")
            if not token:
                self._replace(objects, page["metadata"].get("resourceVersion", ""))
                return
            fitting = limit * _PAGE_BYTES // len(orjson.dumps(page))
            limit = max(1, min(fitting, 2 * limit, PAGE_SIZE))

    @override
    def _replace(self, objects: Iterable[JSONObject], resource_version: str) -> None:
        self._kept = {key_of(obj): obj for obj in objects}
        super()._replace(self._kept.values(), resource_version)

    @override
    def _take(self, event: WatchEvent) -> None:
        if event.type in ("ADDED", "MODIFIED", "DELETED"):
            event = self._filtered(event)
        super()._take(event)

    def _filtered(self, event: WatchEvent) -> WatchEvent:
        """Return the event that a server would send if a selector made the choice."""
        key = key_of(event.object)
        if event.type != "DELETED" and self._is_wanted(event.object):
            self._kept[key] = event.object
            return event
        last = self._kept.pop(key, None)
        if last is None:
            return WatchEvent("BOOKMARK", event.object)
        metadata = last["metadata"] | {"resourceVersion": event.object["metadata"]["resourceVersion"]}
        return WatchEvent("DELETED", last | {"metadata": metadata})
