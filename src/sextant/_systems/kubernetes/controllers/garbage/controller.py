"""The garbage collector's loop: monitors update the graph, and workers verify with the server and delete."""

import asyncio
import logging
from collections.abc import Container

from sextant._shared.foundation.clock import polling
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import owner_references
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, ResourceType
from sextant._shared.kube.client.response_status import is_conflict, is_not_found
from sextant._shared.kube.client.rest import DeleteOptions
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.garbage.decisions import OwnerState, judge
from sextant._systems.kubernetes.controllers.garbage.graph import (
    FOREGROUND,
    ORPHAN,
    Graph,
    Node,
    PendingWork,
    is_foreign,
)
from sextant._systems.kubernetes.controllers.garbage.monitors import Monitors, wanted_resources

KINDS_PER_SECOND = 300
RESYNC_SECONDS = 30.0


class UnknownKindError(SextantError):
    """An object refers to a kind that the server does not serve, or not yet."""


class GarbageCollector:
    """Deletes objects whose owners are gone. It confirms the object and its owners with the server before deleting."""

    def __init__(self, context: ControllerContext, *, assumed_owners: Container[str] = ()) -> None:
        """The owners whose UIDs are ``assumed_owners`` count as existing, without a look."""
        self._assumed_owners = assumed_owners
        self._client = context.client
        self._clock = polling(context.clock)
        self._discovery = Discovery(context.client)
        self._graph = Graph()
        self._recorder = context.recorder
        # Owners known not to exist, by UID and the namespace that was asked.
        self._absent: dict[tuple[str, str], None] = {}
        self._monitors = Monitors(context.client, self._observe, self._observe_gone)
        self._kinds_changed = asyncio.Event()
        self._logger = logging.getLogger("sextant.controller.garbage")
        concurrency = context.concurrency("garbage-collector", 10)
        self._deleting = Runner("garbage-delete", self.attempt_to_delete, context.clock, concurrency=concurrency)
        self._orphaning = Runner("garbage-orphan", self.attempt_to_orphan, context.clock, concurrency=concurrency)

    async def run(self) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._sync_monitors(), name="garbage.monitors")
                for runner in (self._deleting, self._orphaning):
                    group.create_task(runner.run(), name=runner.name)
        finally:
            await self._monitors.stop()

    async def _sync_monitors(self) -> None:
        self._kinds_changed.clear()
        async for attempt in every(
            RESYNC_SECONDS,
            "garbage collector's discovery",
            self._clock,
            self._logger,
            first_after=0,
            wake=self._kinds_changed,
            complaint="discovery failed",
        ):
            if self._kinds_changed.is_set():
                # A new kind is served a moment after its definition says so. Discovery reads all kinds: with many,
                # changes are batched.
                await self._clock.sleep(max(0.2, len(self._monitors) / KINDS_PER_SECOND))
                self._kinds_changed.clear()
            with attempt:  # after a failure, what is observed already goes on being observed
                await self._discover()

    async def _discover(self) -> None:
        self._discovery.invalidate()
        mapper = await self._discovery.mapper()
        # Of groups that did not answer nothing is known: their monitors stay.
        await self._monitors.sync(wanted_resources(mapper.preferred()), may_stop=not mapper.failed_groups)

    def _observe(self, obj: JSONObject) -> None:
        self._note_kind(obj)
        self._absent.pop((obj["metadata"]["uid"], obj["metadata"].get("namespace", "")), None)
        self._attend(self._graph.upsert(obj))

    def _note_kind(self, obj: JSONObject) -> None:
        """Trigger rediscovery of the monitored resources when a CRD is added, changed or removed."""
        if obj["kind"] == CUSTOMRESOURCEDEFINITIONS.kind:
            self._kinds_changed.set()

    def _observe_gone(self, obj: JSONObject) -> None:
        self._note_kind(obj)
        self._gone(obj["metadata"]["uid"])

    def _gone(self, uid: str) -> None:
        node = self._graph.get(uid)
        if node is not None and node.dependents:
            self._note_absent(uid, node.namespace)
        self._attend(self._graph.remove(uid))

    def _note_absent(self, uid: str, namespace: str) -> None:
        self._absent[uid, namespace] = None
        if len(self._absent) > 500:
            self._absent.pop(next(iter(self._absent)))

    def _attend(self, work: PendingWork) -> None:
        self._deleting.enqueue_all(work.delete)
        self._orphaning.enqueue_all(work.orphan)

    async def attempt_to_delete(self, uid: str) -> Result | None:
        """Delete a graph node's object if none of its owners exists."""
        node = self._graph.get(uid)
        if node is None or (node.is_deleting and not node.is_deleting_dependents):
            return None
        resource = await self._resource(node.api_version, node.kind)
        if resource is None:
            # Perhaps its definition is new: the next look is soon, and later and later if it stays unknown.
            raise UnknownKindError(f"no resource serves kind {node.kind!r} of {node.api_version!r}")
        live = await self._live(resource, node.name, node.namespace)
        if live is None and node.is_virtual and await self._is_unstored_definition(resource, node.name):
            return Result(after=RESYNC_SECONDS)
        if live is None or live["metadata"]["uid"] != uid:
            self._gone(uid)
            return None
        if node.is_virtual:
            # It exists; its own monitor will say the rest.
            return Result(after=1.0)
        if node.is_deleting_dependents:
            return await self._finish_foreground(node, resource, live)
        return await self._judge(node, resource, live)

    async def _finish_foreground(self, node: Node, resource: ResourceType, live: JSONObject) -> Result | None:
        blocking = self._graph.blocking_dependents(node)
        if not blocking:
            await self._remove_finalizer(resource, live, FOREGROUND)
            return None
        self._deleting.pace(node.uid, len(node.dependents))
        self._deleting.enqueue_all(dependent.uid for dependent in blocking if not dependent.is_deleting_dependents)
        return None

    async def _judge(self, node: Node, resource: ResourceType, live: JSONObject) -> Result | None:
        references = owner_references(live)
        self._warn_of_foreign(node, live)
        states = {reference["uid"]: await self._owner_state(reference, node) for reference in references}
        finalizers = live["metadata"].get("finalizers") or []
        verdict = judge(references, states, finalizers, has_dependents=bool(node.dependents))
        if verdict.drop:
            kept = [reference for reference in references if reference["uid"] not in verdict.drop]
            await self._write_references(resource, live, kept)
        elif verdict.propagation:
            await self._delete(node, resource, live, verdict.propagation)
        return None

    def _warn_of_foreign(self, node: Node, live: JSONObject) -> None:
        for reference in owner_references(live):
            owner = self._graph.get(reference["uid"])
            if owner is not None and is_foreign(owner, node):
                who = (
                    f"[{reference['apiVersion']}/{reference['kind']}, namespace: {node.namespace}, name: "
                    f"{reference['name']}, uid: {owner.uid}]"
                )
                text = f"ownerRef {who} does not exist in namespace {quote(node.namespace)}"
                self._recorder.warning(live, "OwnerRefInvalidNamespace", text)

    async def _owner_state(self, reference: JSONObject, node: Node) -> OwnerState:
        uid = reference["uid"]
        if uid in self._assumed_owners:
            return OwnerState.SOLID
        resource = await self._resource(reference["apiVersion"], reference["kind"])
        if resource is None:
            # Of a kind nobody serves nothing is known: better to keep what may be owned.
            return OwnerState.SOLID
        if resource.namespaced and not node.namespace:
            # A cluster-wide object cannot be owned by one in a namespace; the reference is void, not a death sentence.
            return OwnerState.SOLID
        namespace = node.namespace if resource.namespaced else ""
        if (uid, namespace) in self._absent:
            return OwnerState.ABSENT
        owner = await self._live(resource, reference["name"], namespace)
        if owner is None and await self._is_unstored_definition(resource, reference["name"]):
            return OwnerState.SOLID
        if owner is None or owner["metadata"]["uid"] != uid:
            self._note_absent(uid, namespace)
            return OwnerState.ABSENT
        metadata = owner["metadata"]
        is_waiting = metadata.get("deletionTimestamp") and FOREGROUND in (metadata.get("finalizers") or ())
        return OwnerState.WAITING if is_waiting else OwnerState.SOLID

    async def _delete(self, node: Node, resource: ResourceType, live: JSONObject, propagation: str) -> None:
        metadata = live["metadata"]
        if propagation == "Foreground" and any(
            dependent.is_deleting_dependents for dependent in self._graph.dependents(node)
        ):
            # Owners in a ring would wait for each other for ever.
            kept = [{**reference, "blockOwnerDeletion": False} for reference in owner_references(live)]
            live = await self._write_references(resource, live, kept)
            metadata = live["metadata"]
        options = DeleteOptions(
            propagation=propagation, uid=metadata["uid"], resource_version=metadata["resourceVersion"]
        )
        try:
            await self._client.delete(resource, metadata["name"], node.namespace, options=options)
        except StatusError as exc:
            if is_conflict(exc) or is_not_found(exc):
                self._deleting.enqueue(node.uid, after=0.01)
                return
            raise

    async def attempt_to_orphan(self, uid: str) -> Result | None:
        """Remove the owner's references from its dependents, then remove its orphan finalizer."""
        node = self._graph.get(uid)
        if node is None:
            return None
        for dependent in self._graph.dependents(node):
            await self._release(dependent, uid)
        resource = await self._resource(node.api_version, node.kind)
        live = await self._live(resource, node.name, node.namespace) if resource else None
        if resource is not None and live is not None and live["metadata"]["uid"] == uid:
            await self._remove_finalizer(resource, live, ORPHAN)
        return None

    async def _release(self, dependent: Node, owner_uid: str) -> None:
        resource = await self._resource(dependent.api_version, dependent.kind)
        live = await self._live(resource, dependent.name, dependent.namespace) if resource else None
        if resource is None or live is None or live["metadata"]["uid"] != dependent.uid:
            return
        kept = [reference for reference in owner_references(live) if reference["uid"] != owner_uid]
        await self._write_references(resource, live, kept)

    async def _write_references(
        self, resource: ResourceType, live: JSONObject, references: list[JSONObject]
    ) -> JSONObject:
        metadata = live["metadata"]
        patch = {"metadata": {**_identity(metadata), "ownerReferences": references or None}}
        return await self._client.patch(resource, metadata["name"], patch, metadata.get("namespace", ""))

    async def _remove_finalizer(self, resource: ResourceType, live: JSONObject, finalizer: str) -> None:
        metadata = live["metadata"]
        left = [name for name in metadata.get("finalizers") or () if name != finalizer]
        if left == (metadata.get("finalizers") or []):
            return
        patch = {"metadata": {**_identity(metadata), "finalizers": left}}
        with suppress_status(404):
            await self._client.patch(resource, metadata["name"], patch, metadata.get("namespace", ""))

    async def _resource(self, api_version: str, kind: str) -> ResourceType | None:
        try:
            return (await self._discovery.mapper()).for_kind(api_version, kind).type
        except UnknownResourceError:
            self._kinds_changed.set()
            return None

    async def _live(self, resource: ResourceType, name: str, namespace: str) -> JSONObject | None:
        """Get an object, or return None if it does not exist.

        Raises:
            UnknownKindError: its version has just ceased to be served, so the 404 says nothing about the object.

        """
        try:
            return await self._client.get(resource, name, namespace if resource.namespaced else "")
        except StatusError as error:
            if not is_not_found(error):
                raise
            if error.details.get("name") or resource in [one.type for one in await Discovery(self._client).mapper()]:
                return None
            self._kinds_changed.set()
            raise UnknownKindError(f"kind {resource.kind!r} of {resource.api_version!r} is no longer served") from error

    async def _is_unstored_definition(self, resource: ResourceType, name: str) -> bool:
        """Whether an absent owner is the CRD of a kind that is still served, such as a bundled one."""
        is_definition = resource.group_resource == CUSTOMRESOURCEDEFINITIONS.group_resource
        return is_definition and any(one.type.group_resource == name for one in await self._discovery.mapper())


def _identity(metadata: JSONObject) -> JSONObject:
    """Return the uid and resourceVersion preconditions for a patch."""
    return {"uid": metadata["uid"], "resourceVersion": metadata["resourceVersion"]}
