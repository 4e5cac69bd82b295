"""The Kubernetes configuration source: loads objects from the API server and watches them for changes."""

import asyncio
import logging
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, NamedTuple

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.cache.informer import Deleted, EventHandler, Registration, SharedInformer, last_state
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.mesh.model.config import SETTINGS_NAME, Config, config_of
from sextant._systems.mesh.model.kinds import CUSTOM_KINDS, KINDS
from sextant._systems.mesh.model.push_context import Key, World
from sextant._systems.mesh.model.settings import (
    SettingsError,
    read_settings,
    refusals,
    require_supported,
    with_valid_fields,
)
from sextant._systems.mesh.model.without_effect import explained
from sextant._systems.mesh.sources.files import withdraw
from sextant._systems.mesh.validation.checks import admit

_WITH_STATUS: Final = frozenset({*CUSTOM_KINDS, "Ingress"})

logger = logging.getLogger("sextant.mesh")


class StoredObject(NamedTuple):
    """The cluster's copy of an object whose status the mesh writes, whether or not it is valid."""

    config: Config
    resource: ResourceType
    version: str
    status: JSONObject


class _Watch(NamedTuple):
    informer: SharedInformer
    ended: asyncio.Event


def _settings_text(world: World) -> str:
    found = world.peek("ConfigMap", world.base_settings.root_namespace, SETTINGS_NAME)
    return str(found.spec.get("mesh", "")) if found else ""


def _require_supported_settings(world: World) -> None:
    try:
        require_supported(_settings_text(world))
    except SettingsError as error:
        raise SettingsError(f"ConfigMap {world.base_settings.root_namespace}/{SETTINGS_NAME}: {error}") from error


def follow_settings(world: World) -> None:
    """Load MeshConfig from the ``istio`` ConfigMap in the root namespace.

    Of an invalid one the valid fields apply, so that a restart does not lift their restrictions. All other settings
    stay as they are. Of one with a refused field nothing applies, since its other fields may rely on that one.
    """
    text = _settings_text(world)
    if refused := refusals(text):
        logger.error("ConfigMap %s: %s; the last valid settings stay", SETTINGS_NAME, "; ".join(refused))
        return
    try:
        settings, idle = read_settings(text, world.base_settings)
    except SettingsError as error:
        logger.warning("ConfigMap %s: %s; only valid fields are applied", SETTINGS_NAME, error)
        world.configure(with_valid_fields(text, world.settings))
        return
    if idle:
        logger.warning("ConfigMap %s: not supported and without effect: %s", SETTINGS_NAME, explained(idle))
    world.configure(settings)


async def read_cluster(client: RestClient, world: World) -> None:
    """Load a cluster's objects into the model once. Kinds without a CRD are skipped."""
    for kind, resource in KINDS.items():
        with suppress_status(404):
            async for page in client.list_pages(resource):
                for document in page["items"]:
                    admit(world, config_of(kind, document))
    follow_settings(world)


class ClusterSource:
    """Syncs the model with a cluster, and calls ``changed`` with the kind of each changed object."""

    def __init__(self, client: RestClient, world: World, changed: Callable[[str], None]) -> None:
        self.stored: dict[Key, StoredObject] = {}
        self._client = client
        self._watches: dict[str, _Watch] = {}
        self._world = world
        self._changed = changed

    async def watch(self, host: Host, kinds: Mapping[str, ResourceType]) -> None:
        """Watch exactly these kinds from now on, and wait for the initial sync.

        A kind that changes its version keeps its objects meanwhile.

        Raises:
            SettingsError: at the first call, the cluster's MeshConfig has a field that is refused.

        """
        is_first = not self._watches
        ended = {kind: watch for kind, watch in self._watches.items() if watch.informer.resource != kinds.get(kind)}
        for kind, watch in ended.items():
            watch.ended.set()
            del self._watches[kind]
        registrations = [self._start(host, kind, kinds[kind]) for kind in kinds if kind not in self._watches]
        for registration in registrations:
            await registration.wait_synced()
        if is_first:
            _require_supported_settings(self._world)
        for kind, watch in ended.items():
            successor = self._watches.get(kind)
            for obj in watch.informer.store.list():
                if successor is None or successor.informer.store.get(meta.key_of(obj)) is None:
                    self._delete(obj)

    def _start(self, host: Host, kind: str, resource: ResourceType) -> Registration:
        factory = InformerFactory(self._client)
        informer = factory.informer(resource, transform=partial(_reduced, kind, resource))
        watch = self._watches[kind] = _Watch(informer, asyncio.Event())

        async def run() -> None:
            await first_of(factory.run(), watch.ended.wait())

        host.spawn(run(), name=f"informers.{kind}")
        return informer.add_handler(EventHandler(lambda new, _: self._put(new["stored"]), self._update, self._delete))

    def _update(self, old: JSONObject, new: JSONObject) -> None:
        config = new["stored"].config
        if config.kind in _WITH_STATUS or config != old["stored"].config:
            self._put(new["stored"])

    def _put(self, stored: StoredObject) -> None:
        config, before = stored.config, self.stored.get(stored.config.key)
        if config.kind in _WITH_STATUS:
            self.stored[config.key] = stored
        if (before is None or before.config != config) and (reasons := admit(self._world, config)):
            logger.warning("refused %s: %s", config.origin, "; ".join(reasons))
        self._announce(config)

    def _delete(self, deleted: Deleted) -> None:
        config = last_state(deleted)["stored"].config
        self.stored.pop(config.key, None)
        withdraw(self._world, config.key)
        self._announce(config)

    def _announce(self, config: Config) -> None:
        if (config.kind, config.name) == ("ConfigMap", SETTINGS_NAME):
            follow_settings(self._world)
        self._changed(config.kind)


def _reduced(kind: str, resource: ResourceType, document: JSONObject) -> JSONObject:
    """Strip an object for the informer's cache to the fields that the model uses."""
    if "stored" in document:
        return document
    meta = {
        key: value
        for key, value in document["metadata"].items()
        if key in ("name", "namespace", "uid", "resourceVersion")
    }
    status = (document.get("status") or {}) if kind in _WITH_STATUS else {}
    return {
        "metadata": meta,
        "stored": StoredObject(config_of(kind, document), resource, meta["resourceVersion"], status),
    }
