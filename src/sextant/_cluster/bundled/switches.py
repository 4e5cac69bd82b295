"""Applies the state of the bundled parts when the API server starts, before it serves its first request."""

import logging
from collections.abc import Collection
from typing import Final

from sextant._cluster.bundled import removal
from sextant._cluster.bundled.kinds import SYSTEM_KINDS
from sextant._cluster.bundled.mesh_objects import protecting_definitions
from sextant._cluster.bundled.objects import MANAGED_BY
from sextant._cluster.bundled.otlp_ports import OTLPHostPorts
from sextant._cluster.bundled.parts import (
    CLUSTER_DNS,
    INGRESS,
    LOCAL_STORAGE,
    MESH_CRDS,
    SERVICE_LB,
)
from sextant._cluster.bundled.unserved_objects import UnservedObjectSweeper
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.kinds import bundled
from sextant._systems.etcd.engine import StoreError
from sextant._systems.kubernetes.apiserver.crd import definition
from sextant._systems.kubernetes.apiserver.crd.controller import CRDController
from sextant._systems.kubernetes.apiserver.crd.unstoring import unstore_definition
from sextant._systems.kubernetes.apiserver.server import ApiServer

RESYNC_SECONDS: Final = 5.0

logger = logging.getLogger("sextant.cluster")


async def switch_parts(
    disabled: Collection[str],
    running: Collection[str],
    server: ApiServer,
    definitions: CRDController,
) -> None:
    """Serve the systems' kinds, remove what ``disabled`` parts had made, and record the state for other machines.

    ``running`` are this machine's systems. If the store rejects writes, the server starts anyway and tries again.
    """
    server.admission.add(OTLPHostPorts(server))
    if unserved := [kinds for kinds in SYSTEM_KINDS if kinds.part in disabled]:
        server.builder.commit_wrappers.append(UnservedObjectSweeper(unserved, server, definitions))
    switches = _Switches(disabled, running, server, definitions)
    await switches.find_stored_definitions()
    if MESH_CRDS in disabled and ("mesh" in running or server.config.shared_store):
        definitions.add_fallbacks(await protecting_definitions(server.engine, definitions.stored_names))
    await switches.reconcile()
    server.spawn(switches.follow(), "bundled parts")


class _Switches:
    def __init__(
        self,
        disabled: Collection[str],
        running: Collection[str],
        server: ApiServer,
        definitions: CRDController,
    ) -> None:
        self._disabled = set(disabled)
        self._running = {kinds.system for kinds in SYSTEM_KINDS if kinds.system in running}
        self._server = server
        self._definitions = definitions
        self._config_maps = server.registry.store_of("", "configmaps")
        self._defined = set(self._running)
        """The systems that have run in this cluster. Their kinds stay, since objects of them may be stored."""
        self._served: set[str] = set()
        self._stored: list[JSONObject] = []
        """The CRDs that the systems have stored and nobody else has changed."""
        self._is_recorded = False

    async def find_stored_definitions(self) -> None:
        store = self._server.registry.store_of(definition.GROUP, definition.PLURAL)
        for kinds in SYSTEM_KINDS:
            for name in [name for name in self._definitions.stored_names if name.endswith(kinds.group_suffixes)]:
                with suppress_status(404):
                    crd = await store.get("", name)
                    if meta.field_managers(crd) == {kinds.field_manager}:
                        self._defined.add(kinds.system)
                        self._stored.append(definition.outline(crd))

    async def follow(self) -> None:
        """Finish what is left. On a shared store, also serve the kinds of systems that other control planes add."""
        rounds = every(RESYNC_SECONDS, "switches of bundled systems", self._server.clock, logger)
        while self._server.config.shared_store or self._stored or not self._is_recorded:
            with await anext(rounds):
                await self.reconcile()

    async def reconcile(self) -> None:
        try:
            record = await self._read_record()
            self._defined |= record.get(bundled.KINDS_KEY, set())
            self._serve_kinds()
            if not self._is_recorded:
                await self._switch(record)
                await removal.remove_local_metrics_api(self._server.registry)
                await self._write_record()
                self._is_recorded = True
            if self._stored:
                for crd in self._stored:
                    await unstore_definition(self._server.engine, crd)
                self._stored = []
        except (StatusError, StoreError) as error:
            logger.warning("the state of the bundled parts was not applied, trying again: %s", error)

    def _serve_kinds(self) -> None:
        for kinds in SYSTEM_KINDS:
            if kinds.system in self._defined - self._served and kinds.part not in self._disabled:
                self._definitions.add_fallbacks(kinds.definitions())
                self._served.add(kinds.system)

    async def _switch(self, record: dict[str, set[str]]) -> None:
        registry, before = self._server.registry, record.get(bundled.DISABLED_KEY, set())
        for part, remove in (
            (CLUSTER_DNS, removal.remove_dns_service),
            (INGRESS, removal.remove_ingress_gateway),
            (SERVICE_LB, removal.remove_load_balancer_addresses),
        ):
            if part in self._disabled:
                await remove(registry)
        # What follows happens once per change, since a user may have deleted or made these objects on purpose.
        if LOCAL_STORAGE in self._disabled - before:
            await removal.remove_storage_class(registry)
        elif LOCAL_STORAGE in before - self._disabled:
            await removal.restore_storage_class(registry)
        has_mesh_ended = "mesh" in record.get(bundled.RUNNING_KEY, self._defined) - self._running
        if has_mesh_ended and not self._server.config.shared_store:
            await removal.remove_mesh_webhooks(registry)

    async def _read_record(self) -> dict[str, set[str]]:
        with suppress_status(404):
            config_map = await self._config_maps.get(bundled.NAMESPACE, bundled.CONFIG_MAP)
            return {key: set(text.split()) for key, text in (config_map.get("data") or {}).items()}
        return {}

    async def _write_record(self) -> None:
        async def transform(live: JSONObject | None) -> JSONObject:
            metadata = {"name": bundled.CONFIG_MAP, "namespace": bundled.NAMESPACE, "labels": dict(MANAGED_BY)}
            config_map = live or {"metadata": metadata}
            data = config_map.get("data") or {}
            names = {
                bundled.DISABLED_KEY: self._disabled,
                bundled.RUNNING_KEY: self._running,
                bundled.KINDS_KEY: self._defined.union(data.get(bundled.KINDS_KEY, "").split()),
            }
            return {**config_map, "data": data | {key: " ".join(sorted(values)) for key, values in names.items()}}

        await self._config_maps.update(bundled.NAMESPACE, bundled.CONFIG_MAP, transform, allow_create=True)
