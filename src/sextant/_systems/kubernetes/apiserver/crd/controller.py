"""The CRD controller: accepts names, establishes and serves definitions, and finalizes deleted ones."""

import asyncio
import hashlib
import logging
from collections.abc import Callable, Coroutine, Iterable
from functools import partial
from typing import Any

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.kinds.kinds import Resource, catalog
from sextant._systems.etcd.engine import StoreError
from sextant._systems.kubernetes.apiserver.cache.listing import ListOptions
from sextant._systems.kubernetes.apiserver.crd import definition, naming
from sextant._systems.kubernetes.apiserver.crd.definition import ESTABLISHED, FINALIZER
from sextant._systems.kubernetes.apiserver.crd.serving import (
    CompiledVersion,
    compile_versions,
    register,
    scale_paths,
    served_versions,
)
from sextant._systems.kubernetes.apiserver.objects.builder import ResourceBuilder
from sextant._systems.kubernetes.apiserver.objects.contract import ResourceStore, WatchEvent, WriteOptions
from sextant._systems.kubernetes.apiserver.objects.resources import ResourceRegistry
from sextant._systems.kubernetes.apiserver.webhooks.calls import WebhookClient

type Spawn = Callable[[Coroutine[Any, Any, None], str], None]
_RETRY_SECONDS = 0.5
_CLEANUP_POLL_SECONDS = 0.2
_PAGE = 500
_AS_SERVER = WriteOptions(field_manager="kube-apiserver")
_log = logging.getLogger("sextant.apiserver.crd")


class CRDController:
    """Watches all CRDs and keeps their resources registered."""

    def __init__(
        self,
        registry: ResourceRegistry,
        builder: ResourceBuilder,
        clock: Clock,
        spawn: Spawn,
        calls: WebhookClient | None = None,
        fallbacks: Iterable[JSONObject] = (),
    ) -> None:
        """``calls`` is the client for conversion webhooks. Without it, conversion only changes ``apiVersion``.

        Each CRD in ``fallbacks`` is served, without being stored, while no stored CRD of its name is established.
        """
        self._fallbacks = {meta.name(crd): crd for crd in fallbacks}
        self._registry = registry
        self._builder = builder
        self._clock = clock
        self._spawn = spawn
        self._calls = calls
        # Without their schemas. Whole ones are kept only from an event until it has been worked on.
        self._definitions: dict[str, JSONObject] = {}
        self._unseen: dict[str, JSONObject] = {}
        self._served: dict[str, bytes] = {}
        self._written: dict[str, int] = {}
        self._keys: dict[str, list[tuple[str, str, str]]] = {}
        self._versions: dict[tuple[str, str, str], CompiledVersion] = {}
        self._scales: dict[tuple[str, str, str], JSONObject] = {}
        self._cleaning: set[str] = set()
        self._queue: asyncio.Queue[str] = asyncio.Queue()

    async def start(self) -> None:
        """Serve the established CRDs and start watching for changes."""
        await self._store.observe(self._observe, with_old=False)
        while not self._queue.empty():
            self._serve(self._queue.get_nowait())
        for name in self._fallbacks:
            self._serve_fallback(name)
        for name in self._definitions:
            self._queue.put_nowait(name)
        self._spawn(self._work(), "custom resource definitions")

    @property
    def stored_names(self) -> list[str]:
        return list(self._definitions)

    def add_fallbacks(self, fallbacks: Iterable[JSONObject]) -> None:
        """Serve further CRDs like the constructor's ``fallbacks``, after ``start``."""
        for crd in fallbacks:
            self._fallbacks[meta.name(crd)] = crd
            self._serve_fallback(meta.name(crd))

    def openapi(self, resource: Resource) -> JSONObject | None:
        """Return the OpenAPI schema of a custom resource version, or None if it is not served."""
        return _schema_in(self._versions, resource)

    def frozen_openapi(self) -> Callable[[Resource], JSONObject | None]:
        """Return an ``openapi`` that later changes to CRDs do not affect."""
        return partial(_schema_in, dict(self._versions))

    def frozen_outlines(self) -> Callable[[Resource], JSONObject | None]:
        """Like ``frozen_openapi``, but it returns each version's ``outline``."""
        return partial(_schema_in, dict(self._versions), as_outline=True)

    def scale_paths(self, resource: Resource) -> JSONObject | None:
        """Return the JSON paths of a custom resource's scale subresource, or None if it has none."""
        return self._scales.get((resource.group, resource.version, resource.plural))

    def is_terminating(self, group: str, plural: str) -> bool:
        crd = self._definitions.get(f"{plural}.{group}")
        return crd is not None and definition.is_terminating(crd)

    @property
    def _store(self) -> ResourceStore:
        registered = self._registry.lookup(definition.GROUP, "v1", definition.PLURAL)
        assert registered is not None, "the catalogue always has custom resource definitions"
        return registered.store

    def _observe(self, event: WatchEvent) -> None:
        name = meta.name(event.object)
        if event.type == "DELETED":
            self._definitions.pop(name, None)
            self._unseen.pop(name, None)
            self._written.pop(name, None)
            self._forget(name)
            self._serve_fallback(name)
            self._requeue_group(definition.group(event.object))
        else:
            self._definitions[name] = definition.outline(event.object)
            self._unseen[name] = event.object
            self._queue.put_nowait(name)

    def _requeue_group(self, group: str) -> None:
        """Requeue a group's CRDs after names were released, so that name conflicts are retried."""
        for name, crd in self._definitions.items():
            if definition.group(crd) == group:
                self._queue.put_nowait(name)

    async def _work(self) -> None:
        while True:
            name = await self._queue.get()
            try:
                await self._reconcile(name)
            except (StatusError, StoreError) as error:
                _log.warning("definition %s could not be updated, trying again: %s", name, error)
                self._spawn(self._again(name), f"retry of definition {name}")

    async def _again(self, name: str) -> None:
        await self._clock.sleep(_RETRY_SECONDS)
        self._queue.put_nowait(name)

    async def _reconcile(self, name: str) -> None:
        crd = self._definitions.get(name)
        if crd is None:
            return
        self._serve(name)
        if int(meta.resource_version(crd)) < self._written.get(name, 0):
            return  # the answer to the last write is on its way
        wanted = naming.status_of(crd, self._definitions.values(), meta.rfc3339(self._clock.now()))
        if wanted != crd.get("status"):
            await self._write_status(name, meta.uid(crd))
        elif definition.is_terminating(crd) and name not in self._cleaning:
            self._cleaning.add(name)
            self._spawn(self._clean_up(name), f"cleanup of {name}")

    async def _write_status(self, name: str, uid: str) -> None:
        async def transform(live: JSONObject | None) -> JSONObject:
            assert live is not None
            if meta.uid(live) == uid:
                now = meta.rfc3339(self._clock.now())
                live["status"] = naming.status_of(live, self._definitions.values(), now)
            return live

        with suppress_status(404):
            written = await self._store.update("", name, transform, subresource="status", options=_AS_SERVER)
            self._written[name] = int(meta.resource_version(written.object))

    def _serve(self, name: str) -> None:
        """Reconcile the registry with one CRD. Does nothing if no relevant field changed."""
        crd = self._unseen.pop(name, None)
        if crd is None or not definition.has_condition(crd, ESTABLISHED) or _is_built_in(crd):
            return
        self._register(name, crd)

    def _serve_fallback(self, name: str) -> None:
        if name in self._fallbacks and name not in self._served:
            self._register(name, self._fallbacks[name])

    def _register(self, name: str, crd: JSONObject) -> None:
        accepted = (crd.get("status") or {}).get("acceptedNames")
        spec = orjson.dumps([meta.uid(crd), crd.get("spec"), accepted], option=orjson.OPT_SORT_KEYS)
        fingerprint = hashlib.sha256(spec).digest()
        if self._served.get(name) == fingerprint:
            return
        former = self._keys.get(name, [])
        if former:
            self._builder.drop(definition.group(crd), definition.plural(crd))
        self._served[name] = fingerprint
        keys: list[tuple[str, str, str]] = []
        versions = compile_versions(crd)
        served = served_versions(crd)
        unserved = [
            register(self._builder, crd, version, self._calls, versions)[0]
            for version in definition.versions(crd)
            if served and not version.get("served")
        ]
        for version in served:
            registered, compiled = register(self._builder, crd, version, self._calls, versions)
            registered.unserved_versions = unserved
            self._versions[registered.key] = compiled
            paths = scale_paths(version)
            self._scales.pop(registered.key, None)
            if paths is not None:
                self._scales[registered.key] = paths
            keys.append(registered.key)
            self._registry.add(registered)
        self._keys[name] = keys
        if not former and meta.resource_version(crd):
            self._builder.begin_history(definition.group(crd), definition.plural(crd), int(meta.resource_version(crd)))
        for key in former:
            if key not in keys:
                self._remove(key)

    def _forget(self, name: str) -> None:
        self._served.pop(name, None)
        for key in self._keys.pop(name, []):
            self._remove(key)
            self._builder.drop(key[0], key[2])

    def _remove(self, key: tuple[str, str, str]) -> None:
        self._versions.pop(key, None)
        self._scales.pop(key, None)
        self._registry.remove(*key)

    # ------------------------------------------------------------------------------------------------------ cleaning up
    async def _clean_up(self, name: str) -> None:
        """Delete a CRD's objects, wait until all are gone, then remove its finalizer."""
        try:
            while name in self._definitions and not await self._is_empty(name):
                await self._clock.sleep(_CLEANUP_POLL_SECONDS)
            await self._finalize(name)
        except (StatusError, StoreError) as error:
            _log.warning("cleanup of %s failed, trying again: %s", name, error)
            self._spawn(self._again(name), f"retry of cleanup {name}")
        finally:
            self._cleaning.discard(name)

    async def _is_empty(self, name: str) -> bool:
        keys = self._keys.get(name, [])
        registered = self._registry.lookup(*keys[0]) if keys else None
        if registered is None:
            return True
        store: ResourceStore = registered.store
        token = ""
        is_empty = True
        while True:
            listed = await store.list("", ListOptions(limit=_PAGE, continue_token=token))
            for item in listed["items"]:
                is_empty = False
                if not meta.deletion_timestamp(item):
                    await _delete(store, item)
            token = listed["metadata"].get("continue") or ""
            if not token:
                return is_empty

    async def _finalize(self, name: str) -> None:
        async def transform(live: JSONObject | None) -> JSONObject:
            assert live is not None
            metadata = live["metadata"]
            metadata["finalizers"] = [item for item in metadata.get("finalizers") or [] if item != FINALIZER]
            return live

        with suppress_status(404):
            await self._store.update("", name, transform)


def _is_built_in(crd: JSONObject) -> bool:
    """Whether the CRD's name is that of a built-in resource. Unlike conditions, clients cannot forge this."""
    home = (definition.group(crd), definition.plural(crd))
    return any((resource.group, resource.plural) == home for resource in catalog().resources())


async def _delete(store: ResourceStore, item: JSONObject) -> None:
    with suppress_status(404):
        await store.delete(meta.namespace(item), meta.name(item))


def _schema_in(
    versions: dict[tuple[str, str, str], CompiledVersion], resource: Resource, *, as_outline: bool = False
) -> JSONObject | None:
    compiled = versions.get((resource.group, resource.version, resource.plural))
    if compiled is None:
        return None
    return compiled.outline() if as_outline else compiled.raw
