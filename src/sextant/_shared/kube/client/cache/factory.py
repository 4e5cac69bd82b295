"""The shared informer factory: the controllers of a process share one informer per resource."""

import asyncio
import logging
from collections.abc import Collection
from typing import Any, Self, overload

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import TaskSet, guard
from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.client.cache.filtering import MetadataFilter
from sextant._shared.kube.client.cache.informer import (
    SharedInformer,
    Transform,
    check_resync_period,
    drop_managed_fields,
)
from sextant._shared.kube.client.cache.reflector import ReflectorSettings
from sextant._shared.kube.client.generics import ObjectT
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient, Selection

type _Key = tuple[ResourceType[Any, Any], str, Selection, MetadataFilter | None]


class CacheSyncTimeoutError(SextantError):
    """Some informer caches did not sync within the timeout."""


class InformerFactory:
    """Shared informers by (resource, namespace, selection).

    They run inside ``async with``, or during ``run``. One that is requested then starts immediately.
    """

    def __init__(
        self,
        client: RestClient,
        *,
        settings: ReflectorSettings | None = None,
        sharing: Collection[ResourceType[Any, Any]] = (),
        resync_seconds: float = 0.0,
    ) -> None:
        """Every ``resync_seconds``, handlers get each cached object as an update; with 0, never.

        The informers of the resources in ``sharing`` get the option ``shares_values``.
        """
        check_resync_period(resync_seconds)
        self._resync_seconds = resync_seconds
        self._sharing = sharing
        self.client = client
        self._settings = settings
        self._informers: dict[_Key, SharedInformer[Any]] = {}
        self._tasks: TaskSet | None = None
        self._logger = logging.getLogger("sextant.client.informer")

    async def __aenter__(self) -> Self:
        if self._tasks is not None:
            raise RuntimeError("the informer factory is running already")
        self._start_all(TaskSet(lambda error: self._logger.error("informer stopped", exc_info=error)))
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stop_all()

    @overload
    def informer(
        self,
        resource: ResourceType,
        namespace: str = "",
        selection: Selection | None = None,
        *,
        transform: Transform = drop_managed_fields,
    ) -> SharedInformer: ...

    @overload
    def informer(
        self,
        resource: ResourceType[ObjectT, Any],
        namespace: str = "",
        selection: Selection | None = None,
        *,
        transform: Transform[ObjectT] = drop_managed_fields,
    ) -> SharedInformer[ObjectT]: ...

    def informer(
        self,
        resource: ResourceType[Any, Any],
        namespace: str = "",
        selection: Selection | None = None,
        *,
        transform: Transform[Any] = drop_managed_fields,
    ) -> SharedInformer[Any]:
        """Return the shared informer for a resource, namespace and selection, creating it on first use.

        ``transform`` modifies each object before it is cached. Only the first caller's is used.
        """
        key = (resource, namespace, selection or Selection(), None)
        if key not in self._informers:
            self._informers[key] = SharedInformer(
                self.client,
                resource,
                namespace=namespace,
                selection=selection,
                transform=transform,
                resync_seconds=self._resync_seconds,
                settings=self._settings,
                shares_values=resource in self._sharing,
            )
            self._start(self._informers[key])
        return self._informers[key]

    def filtered(
        self, resource: ResourceType, namespace: str, selection: Selection, keeps: MetadataFilter
    ) -> SharedInformer:
        """Return the informer for those selected objects that ``keeps`` accepts. The others take no memory."""
        key = (resource, namespace, selection, keeps)
        if key not in self._informers:
            self._informers[key] = SharedInformer(
                self.client,
                resource,
                namespace=namespace,
                selection=selection,
                resync_seconds=self._resync_seconds,
                settings=self._settings,
                keeps=keeps,
            )
            self._start(self._informers[key])
        return self._informers[key]

    def all(self) -> list[SharedInformer]:
        """Return the informers that have been requested."""
        return list(self._informers.values())

    @overload
    def find(self, resource: ResourceType) -> SharedInformer | None: ...

    @overload
    def find(self, resource: ResourceType[ObjectT, Any]) -> SharedInformer[ObjectT] | None: ...

    def find(self, resource: ResourceType[Any, Any]) -> SharedInformer[Any] | None:
        """Return the existing informer for all objects of a resource in the factory's scope, or None."""
        for (known, _, selection, keeps), informer in self._informers.items():
            if known == resource and selection == Selection() and keeps is None:
                return informer
        return None

    async def run(self) -> None:
        """Run all informers until cancelled. A failed informer is restarted and keeps its store."""
        finished: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._start_all(TaskSet(finished.set_exception))
        try:
            await finished
        finally:
            await self._stop_all()

    async def wait_synced(self, timeout_seconds: float = 120.0) -> None:
        """Wait until all informers requested so far have synced.

        Raises:
            CacheSyncTimeoutError: ``timeout_seconds`` passed; the message names the unsynced caches and the reasons.

        """
        informers = list(self._informers.values())
        try:
            async with timeout(self.client.clock, timeout_seconds):
                for informer in informers:
                    await informer.wait_synced()
        except TimeoutError as exc:
            late = [
                f"{i.resource} ({i.reflector.last_error or 'no answer yet'})" for i in informers if not i.has_synced
            ]
            raise CacheSyncTimeoutError(f"caches not filled after {timeout_seconds:g} s: {', '.join(late)}") from exc

    def status(self) -> dict[str, dict[str, Any]]:
        """Return each cache's contents summary and idle time, for readiness checks and metrics."""
        return {
            str(informer.resource): {
                "synced": informer.has_synced,
                "objects": len(informer.store),
                "idle_seconds": informer.reflector.idle_seconds,
                "last_error": informer.reflector.last_error,
            }
            for informer in self._informers.values()
        }

    def _start_all(self, tasks: TaskSet) -> None:
        self._tasks = tasks
        for informer in self._informers.values():
            self._start(informer)

    async def _stop_all(self) -> None:
        tasks, self._tasks = self._tasks, None
        if tasks is not None:
            await tasks.cancel()

    def _start(self, informer: SharedInformer) -> None:
        if self._tasks is None:
            return
        name = f"informer.{informer.resource}"
        run = guard(name, informer.run, self.client.clock, Backoff(maximum=30.0), self._logger)
        self._tasks.spawn(run, name=name)
