"""The storage version migrator, which rewrites every object of a resource in the current storage version.

The API server rewrites an object on an empty patch if it is stored in another version or under an old encryption key.
Upstream counterpart: ``pkg/controller/storageversionmigrator``.
"""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, STORAGEVERSIONMIGRATIONS, ResourceType
from sextant._shared.kube.client.rest import Selection
from sextant._systems.kubernetes.controllers import conditions
from sextant._systems.kubernetes.controllers.context import ControllerContext

_DISCOVERY_SECONDS, _RETRY_SECONDS = 60.0, 5.0
_TRANSIENT_CODES = frozenset({410, 429, 500, 503, 504})


class StorageVersionMigrator:
    """Runs StorageVersionMigrations one at a time. An interrupted one starts again, which is harmless."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._clock = context.client, context.clock
        migrations = context.informers.informer(STORAGEVERSIONMIGRATIONS)
        self._migrations = migrations.store
        self.runner = Runner("storage-version-migrator", self.sync, context.clock)
        self.runner.watch(migrations)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        migration = self._migrations.get(key)
        if migration is None or any(conditions.is_true(_conditions(migration), end) for end in ("Succeeded", "Failed")):
            return None
        resource = await self._discover(migration["spec"]["resource"])
        if resource is None:  # its definition may have been applied at the same time
            if self._clock.now() < meta.parse_rfc3339(migration["metadata"]["creationTimestamp"]) + _DISCOVERY_SECONDS:
                return Result(after=_RETRY_SECONDS)
            await self._finish(migration, "Failed", "resource does not exist in discovery, or cannot be patched")
            return None
        if not conditions.is_true(_conditions(migration), "Running"):
            await self._start(migration, resource)
            return None
        try:
            await self._migrate(resource)
        except StatusError as error:
            if error.code in _TRANSIENT_CODES:
                raise
            await self._finish(migration, "Failed", f"migration encountered unhandled error: {error}")
        else:
            await self._finish(migration, "Succeeded", "Migration completed")
        return None

    async def _discover(self, wanted: JSONObject) -> ResourceType | None:
        for found in (await Discovery(self._client).mapper()).preferred():
            is_named = (found.type.group, found.type.plural) == (wanted.get("group", ""), wanted.get("resource"))
            if is_named and {"list", "patch"} <= found.verbs:
                return found.type
        return None

    async def _start(self, migration: JSONObject, resource: ResourceType) -> None:
        listed = await self._client.list(resource, selection=Selection(metadata_only=True), limit=1)
        running = conditions.make("Running", "True", "MigrationRunning", "The migration is running", self._clock.now())
        status = {
            "resourceVersion": (migration.get("status") or {}).get("resourceVersion") or meta.resource_version(listed),
            "conditions": conditions.with_condition(_conditions(migration), running),
        }
        await self._client.update_status(STORAGEVERSIONMIGRATIONS, {**migration, "status": status})

    async def _migrate(self, resource: ResourceType) -> None:
        before = await self._definition(resource)
        async for page in self._client.list_pages(resource, selection=Selection(metadata_only=True)):
            for obj in page["items"]:
                patch = {"metadata": {"resourceVersion": meta.resource_version(obj)}}
                with suppress_status("Conflict", 404):  # another write has migrated it
                    await self._client.patch(resource, meta.name(obj), patch, meta.namespace(obj))
        after = await self._definition(resource)
        if before is not None and after is not None and meta.generation(before) == meta.generation(after):
            stored = [version["name"] for version in after["spec"]["versions"] if version.get("storage")]
            migrated = {"status": {"storedVersions": stored}}
            await self._client.patch(CUSTOMRESOURCEDEFINITIONS, meta.name(after), migrated, subresource="status")

    async def _definition(self, resource: ResourceType) -> JSONObject | None:
        return await find(self._client, CUSTOMRESOURCEDEFINITIONS, resource.group_resource)

    async def _finish(self, migration: JSONObject, outcome: str, message: str) -> None:
        now, found = self._clock.now(), _conditions(migration)
        for condition in (
            conditions.make("Running", "False", "MigrationCompleted", "Migration completed", now),
            conditions.make(outcome, "True", f"StorageVersionMigration{outcome}", message, now),
        ):
            found = conditions.with_condition(found, condition)
        status = {**(migration.get("status") or {}), "conditions": found}
        await self._client.update_status(STORAGEVERSIONMIGRATIONS, {**migration, "status": status})


def _conditions(migration: JSONObject) -> conditions.Conditions:
    return (migration.get("status") or {}).get("conditions") or []
