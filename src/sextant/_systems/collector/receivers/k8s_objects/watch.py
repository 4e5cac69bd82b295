"""A resumable watch that delivers each change once, across reconnects."""

import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.collector.cluster import ResourceType, RestClient, Selection, StatusError

type Change = Callable[[str, Mapping[str, Any]], Awaitable[None]]

_CHANGES: Final = frozenset(("ADDED", "MODIFIED", "DELETED"))
_GONE: Final = 410
_LEAST_PAUSE: Final = 0.1
_LONGEST_PAUSE: Final = 30.0


def typed_items(page: Mapping[str, Any], resource: ResourceType) -> list[Mapping[str, Any]]:
    """Return a list's items with ``apiVersion`` and ``kind``, which kube-apiserver leaves out for built-in kinds."""
    return [{"apiVersion": resource.api_version, "kind": resource.kind, **item} for item in page.get("items") or ()]


class ResumableWatch:
    """Watches a resource and calls ``changed`` for each event. ``version`` is the resource version; "" means now.

    ``reached`` is given each version up to which everything was delivered, from which a later watch can resume.
    """

    def __init__(
        self,
        client: RestClient,
        resource: ResourceType,
        namespace: str,
        selection: tuple[str, str],
        changed: Change,
        version: str = "",
        reached: Callable[[str], None] = lambda _: None,
    ) -> None:
        self._client = client
        self._resource = resource
        self._namespace = namespace
        self._labels, self._fields = selection
        self._changed = changed
        self._reached = reached
        self.version = version

    async def run(self, clock: Clock, logger: logging.Logger, *, has_initial_state: bool) -> None:
        """Watch until cancelled. With ``has_initial_state``, existing objects are first reported as added."""
        pauses = Backoff(_LEAST_PAUSE, _LONGEST_PAUSE)
        while True:
            try:
                if not self.version:
                    await self._begin(has_initial_state=has_initial_state)
                    has_initial_state = False
                await self._watch()
                if not self.version:
                    logger.warning(
                        "watching %s: the resource version has expired, so changes may be lost", self._resource
                    )
                pauses.reset()
            except (StatusError, TransportError, TimeoutError) as error:
                logger.warning("watching %s failed: %s", self._resource, one_sentence(error))
                await clock.sleep(pauses.next())

    async def _begin(self, *, has_initial_state: bool) -> None:
        selection = Selection(labels=self._labels, fields=self._fields)
        if has_initial_state:
            version = ""
            async for page in self._client.list_pages(self._resource, self._namespace, selection=selection):
                for item in typed_items(page, self._resource):
                    await self._changed("ADDED", item)
                version = page["metadata"]["resourceVersion"]
        else:
            page = await self._client.list(self._resource, self._namespace, selection=selection, limit=1)
            version = page["metadata"]["resourceVersion"]
        self.version = version
        self._reached(version)

    async def _watch(self) -> None:
        selection = Selection(labels=self._labels, fields=self._fields, resource_version=self.version)
        async for event in await self._client.watch(self._resource, self._namespace, selection=selection):
            if event.type == "ERROR":
                if event.object.get("code") == _GONE:
                    # the history does not reach back so far: what happened meanwhile is lost
                    self.version = ""
                return
            self.version = event.object["metadata"]["resourceVersion"]
            if event.type in _CHANGES:
                await self._changed(event.type, event.object)
            self._reached(self.version)
