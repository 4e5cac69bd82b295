"""The receiver ``k8s_objects``."""

import asyncio
import logging
import threading
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

import orjson
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.cluster import NAMESPACES, Discovery, ResourceType, RestClient, Selection
from sextant._systems.collector.component import Consumer, Payload, Settings, Signal
from sextant._systems.collector.interfaces import Storage
from sextant._systems.collector.receivers.k8s_objects.config import K8sObjectsConfig, ObjectConfig
from sextant._systems.collector.receivers.k8s_objects.records import records
from sextant._systems.collector.receivers.k8s_objects.watch import ResumableWatch, typed_items
from sextant._systems.collector.receivers.obsreport import ReceiverCounters
from sextant._systems.collector.receivers.stopping import cancel_between_deliveries
from sextant._systems.collector.slicing import Sliced

_OBJECTS_AT_ONCE: Final = 32


class NoObjectsError(SextantError):
    """The cluster serves none of the configured resources."""


class K8sObjects(Sliced):
    """The ``k8s_objects`` receiver, which pulls or watches each resource in its own tasks."""

    def __init__(
        self,
        config: K8sObjectsConfig,
        settings: Settings,
        next_: Mapping[Signal, Consumer],
        convert: Callable[[Iterable[Mapping[str, Any]], str, int, str], Any] = records,
    ) -> None:
        self._convert = convert
        self._config = config
        self._settings = settings
        self._next = next_[Signal.LOGS]
        self._counters = ReceiverCounters(settings.meter, Signal.LOGS, "http", settings.logger)
        self._tasks = TaskSet(self._on_failure)
        self._client: RestClient | None = None
        self._store: Path | None = None
        self._versions: dict[str, str] = {}
        self._deliveries: list[asyncio.Lock] = []
        """Each watch holds its lock while a change is in the pipeline."""
        self._unsaved = asyncio.Event()
        self._writing = threading.Lock()

    async def start(self, host: Host) -> None:
        del host
        if self._config.storage is not None:
            storage = self._settings.extensions.get(self._config.storage, Storage)  # type: ignore[type-abstract]
            self._store = storage.directory("receiver", str(self._settings.id)) / "versions.json"
            self._versions = await asyncio.to_thread(_load, self._store)
        client = self._client = self._config.client(self._settings.clock)
        found = [
            (watched, resource)
            for watched in self._config.objects
            if (resource := await self._resource(client, watched))
        ]
        if not found:
            raise NoObjectsError("no valid Kubernetes objects found to watch")
        self._tasks.spawn(self._keep_saved(), name="resource versions")
        for one, resource in found:
            for namespace in await self._namespaces(client, one):
                work = self._pull if one.mode == "pull" else self._watch
                self._tasks.spawn(work(client, one, resource, namespace), name=f"{resource} {namespace}")

    async def stop(self) -> None:
        deliveries, self._deliveries = self._deliveries, []
        await cancel_between_deliveries(self._tasks, deliveries, self._settings)
        await self._save()
        client, self._client = self._client, None
        if client is not None:
            await client.close()

    async def _resource(self, client: RestClient, one: ObjectConfig) -> ResourceType | None:
        """Resolve a configured name to an API resource, preferring the configured group."""
        mapper = await Discovery(client).mapper()
        named = [found.type for found in mapper.preferred() if found.type.plural == one.name]
        if named:
            return next((type_ for type_ in named if type_.group == one.group), named[0])
        known = " ".join(sorted({found.type.plural for found in mapper}))
        text = f"resource not found: {one.name}. Available resources in cluster: [{known}]"
        if self._config.error_mode == "propagate":
            raise NoObjectsError(text)
        if self._config.error_mode == "ignore":
            self._settings.logger.error(text)
        return None

    async def _namespaces(self, client: RestClient, one: ObjectConfig) -> Iterable[str]:
        """Return the namespaces to list or watch, after exclusions. "" means all namespaces."""
        if not one.exclude_namespaces:
            return one.namespaces or [""]
        patterns = [Regex(excluded.regex) for excluded in one.exclude_namespaces]
        names = [found["metadata"]["name"] for found in (await client.list(NAMESPACES))["items"]]
        return [name for name in names if not any(pattern.search(name) for pattern in patterns)]

    async def _pull(self, client: RestClient, one: ObjectConfig, resource: ResourceType, namespace: str) -> None:
        clock = self._settings.clock
        await clock.sleep(one.initial_delay)
        selection = Selection(one.label_selector, one.field_selector, resource_version=one.resource_version)
        async for attempt in every(
            self._config.interval_of(one),
            "object pull",
            clock,
            self._settings.logger,
            first_after=0,
            level=logging.ERROR,
            complaint=f"error in pulling object {resource}",
        ):
            with attempt:
                async for page in client.list_pages(resource, namespace, selection=selection):
                    objects = typed_items(page, resource)
                    is_long = len(objects) > _OBJECTS_AT_ONCE and self._convert is records
                    convert = partial(self._convert, objects, resource.plural, self._now(), "")
                    await self._send(await self._run_stateless(convert, is_long=is_long))

    async def _watch(self, client: RestClient, one: ObjectConfig, resource: ResourceType, namespace: str) -> None:
        key = f"{resource}/{namespace}/{one.label_selector}/{one.field_selector}"
        version = self._versions.get(key, one.resource_version)
        delivering = asyncio.Lock()
        self._deliveries.append(delivering)

        async def changed(change: str, found: Mapping[str, Any]) -> None:
            if change not in one.exclude_watch_type:
                async with delivering:
                    await self._send(self._convert([found], resource.plural, self._now(), change))

        def reached(place: str) -> None:
            self._versions[key] = place
            self._unsaved.set()

        following = ResumableWatch(
            client, resource, namespace, (one.label_selector, one.field_selector), changed, version, reached
        )
        await following.run(
            self._settings.clock, self._settings.logger, has_initial_state=self._config.include_initial_state
        )

    async def _keep_saved(self) -> None:
        """Save the versions whenever they have changed. No watch waits for the disk, or fails with it."""
        while True:
            await self._unsaved.wait()
            self._unsaved.clear()
            await self._save()

    async def _save(self) -> None:
        if self._store is None:
            return
        try:
            await asyncio.to_thread(self._write, self._store)
        except OSError as error:
            self._settings.logger.warning("Failed to save the resource versions", extra={"error": one_sentence(error)})

    def _write(self, path: Path) -> None:
        with self._writing:  # the thread of a cancelled save goes on, and must not overwrite the last one
            write_atomic(path, orjson.dumps(self._versions))

    async def _send(self, message: LogsData) -> None:
        payload = Payload.of(Signal.LOGS, message)
        await self._counters.deliver(self._next, payload, "Objects were refused")

    def _now(self) -> int:
        return round(self._settings.clock.now() * 1e9)

    def _on_failure(self, error: BaseException) -> None:
        self._settings.logger.error("%s", one_sentence(error), exc_info=error)


def _load(path: Path) -> dict[str, str]:
    try:
        found = orjson.loads(path.read_bytes())
    except FileNotFoundError, orjson.JSONDecodeError:
        return {}
    return found if isinstance(found, dict) else {}
