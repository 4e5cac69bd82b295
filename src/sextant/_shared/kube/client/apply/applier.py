"""Server-side apply of manifests. An apply that takes several writes takes the earlier ones back if it fails."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.apply.journal import REQUEST_ERRORS, SERVER_METADATA, recreate, revert, wait_until_gone
from sextant._shared.kube.client.apply.pruning import delete_object
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.nulls import without_unset_fields
from sextant._shared.kube.client.resources import DEPLOYMENTS, ResourceType
from sextant._shared.kube.client.rest import RestClient

FIRST_KINDS = ("Namespace", "CustomResourceDefinition")
"""The kinds that other objects need, and that are therefore applied before them."""
_DISCOVERY_SECONDS = 10.0
_READ_BACK_SECONDS = 5.0
_ROLLING_UPDATE = "spec.strategy.rollingUpdate"


class Applier:
    """Applies one set of objects as one field manager, which with ``force`` takes over the fields of others."""

    def __init__(self, client: RestClient, discovery: Discovery, field_manager: str, *, force: bool = True) -> None:
        self._client = client
        self._discovery = discovery
        self._field_manager = field_manager
        self._force = force
        self._defined_groups: set[str] = set()

    async def resource_of(self, obj: JSONObject) -> ResourceType:
        """Return an object's resource type. If a definition in its group was just applied, wait for it."""
        may_appear = obj["apiVersion"].rpartition("/")[0] in self._defined_groups
        return await resource_type_of(self._discovery, obj, self._client.clock, may_appear=may_appear)

    async def apply(self, resource: ResourceType, obj: JSONObject) -> JSONObject:
        """Apply an object, by default in the namespace ``default``. It may be an export of another cluster."""
        metadata = {key: value for key, value in meta.metadata(obj).items() if key not in SERVER_METADATA}
        namespace = metadata.pop("namespace", "")
        if resource.namespaced:
            metadata["namespace"] = namespace or "default"
        obj = without_unset_fields(obj | {"metadata": metadata})
        try:
            stored = await self._send(resource, obj)
        except StatusError as error:
            invalid = {cause.get("field") for cause in error.details.get("causes") or ()}
            if resource != DEPLOYMENTS or _ROLLING_UPDATE not in invalid or not _only_recreates(obj):
                raise
            if len(invalid) > 1:  # have the manifest's own faults reported alone, before any write
                spec = {key: value for key, value in obj["spec"].items() if key != "strategy"}
                await self._send(resource, obj | {"spec": spec}, dry_run=True)
            before = await self._client.get(resource, meta.name(obj), meta.namespace(obj))
            patched = await allow_recreate_strategy(self._client, resource, before, obj)
            return await _or_undo(self._send(resource, obj), partial(revert, self._client, resource, patched, before))
        if resource.kind == "CustomResourceDefinition":
            self._defined_groups.add(stored["spec"]["group"])
        return stored

    async def replace(self, resource: ResourceType, obj: JSONObject, live: JSONObject) -> JSONObject:
        """Delete ``live``, whose immutable fields differ, and apply ``obj`` in its place."""
        await delete_object(self._client, resource, meta.name(live), meta.namespace(live))
        await wait_until_gone(self._client, resource, live)
        bring_back = partial(recreate, self._client, resource, live, self._field_manager)
        return await _or_undo(self.apply(resource, obj), bring_back)

    async def find_unanswered(
        self, resource: ResourceType, obj: JSONObject, before: JSONObject | None, failure: BaseException
    ) -> JSONObject | None:
        """Return the stored object if an apply has taken effect in spite of its ``failure``."""
        if isinstance(failure, StatusError) and failure.code < 500:
            return None
        async with timeout(self._client.clock, _READ_BACK_SECONDS):
            live = await find(self._client, resource, meta.name(obj), meta.namespace(obj))
        if live is None or live == before:
            return None
        managers = {entry.get("manager") for entry in live["metadata"].get("managedFields") or ()}
        return live if self._field_manager in managers else None

    async def _send(self, resource: ResourceType, obj: JSONObject, *, dry_run: bool = False) -> JSONObject:
        return await self._client.apply(
            resource, obj, field_manager=self._field_manager, force=self._force, dry_run=dry_run
        )


async def _or_undo(write: Awaitable[JSONObject], undo: Callable[[], Awaitable[object]]) -> JSONObject:
    try:
        return await write
    except REQUEST_ERRORS as failure:
        try:
            await undo()
        except REQUEST_ERRORS as error:
            raise SextantError(f"{one_sentence(failure)}; and it is not restored: {one_sentence(error)}") from error
        raise
    except asyncio.CancelledError:
        await undo()
        raise


async def resource_type_of(discovery: Discovery, obj: JSONObject, clock: Clock, *, may_appear: bool) -> ResourceType:
    """Return an object's resource type. With ``may_appear``, wait for its definition to be established."""
    patience = Patience(clock, _DISCOVERY_SECONDS if may_appear else 0)
    while True:
        try:
            return (await discovery.resource_of(obj)).type
        except UnknownResourceError as error:
            await patience.sleep_or_raise(error)


async def allow_recreate_strategy(
    client: RestClient, resource: ResourceType, live: JSONObject, obj: JSONObject
) -> JSONObject:
    """Prepare a Deployment for the strategy Recreate, which forbids the defaulted rollingUpdate that apply keeps."""
    if resource.kind != "Deployment" or not _only_recreates(obj) or _only_recreates(live):
        return live
    patch = {"spec": {"strategy": {"type": "Recreate", "rollingUpdate": None}}}
    return await client.patch(resource, meta.name(obj), patch, meta.namespace(obj))


def _only_recreates(deployment: JSONObject) -> bool:
    match deployment:
        case {"spec": {"strategy": {"type": "Recreate", **others}}}:
            return not others.get("rollingUpdate")
    return False
