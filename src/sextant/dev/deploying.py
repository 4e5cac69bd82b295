"""Applies a project's Kubernetes objects with support for rollback, and prunes those that were removed from it."""

import asyncio
import contextlib
import logging
from collections.abc import Sequence
from dataclasses import dataclass
from http import HTTPStatus

from sextant.apimachinery.status import StatusError
from sextant.client.discovery import Discovery, UnknownResourceError
from sextant.client.lookup import ensure, find
from sextant.client.resources import NAMESPACES, PODS, ResourceType
from sextant.client.response_status import is_not_found
from sextant.client.rest import DeleteOptions, RestClient, Selection
from sextant.dev.errors import DevError
from sextant.dev.workloads import HOME_LABEL, PROJECT_LABEL, REVISION_ANNOTATION, describe, pod_template, section
from sextant.foundation.jsonio import JSONObject

logger = logging.getLogger("sextant.dev")

FIELD_MANAGER = "sextant-dev"
_FIRST = ("Namespace", "CustomResourceDefinition")
_HOLDS_DATA = (*_FIRST, "PersistentVolumeClaim", "PersistentVolume")
_RUNS_ONCE = ("Job", "Pod")
_BACKGROUND = DeleteOptions(propagation="Background")
_POLL_SECONDS, _POLLS = 0.1, 600


@dataclass(frozen=True, slots=True)
class Applied:
    """The result of applying one object: the stored object, and its previous version for rollback.

    ``replaced`` is set in place of ``before`` if that version had to be deleted first.
    """

    resource: ResourceType
    obj: JSONObject
    before: JSONObject | None
    replaced: JSONObject | None = None

    @property
    def name(self) -> str:
        return str(self.obj["metadata"]["name"])

    @property
    def namespace(self) -> str:
        return str(self.obj["metadata"].get("namespace", ""))

    @property
    def is_adopted(self) -> bool:
        """Whether the object existed outside any project, and will now be deleted with this one."""
        previous = self.before or self.replaced
        return previous is not None and _is_pruned(self.resource) and not _project_of(previous)


class Deployer:
    """Applies and deletes the objects of one project.

    They carry its label, and ``sextant-dev`` manages their fields.
    """

    def __init__(self, client: RestClient, project: str, namespace: str) -> None:
        self._client, self.discovery = client, Discovery(client)
        self._project, self._namespace = project, namespace
        self._selection = Selection(labels=f"{PROJECT_LABEL}={project}")

    async def apply(self, objects: Sequence[JSONObject], applied: list[Applied]) -> None:
        """Apply a project's Kubernetes objects, workloads last.

        Each result is appended to ``applied`` at once, so that the caller can roll back after a failure partway.
        """
        used = {self._namespace, *(obj["metadata"].get("namespace") or self._namespace for obj in objects)}
        for namespace in sorted(used - {obj["metadata"]["name"] for obj in objects if obj["kind"] == "Namespace"}):
            await ensure(self._client, NAMESPACES, {"metadata": {"name": namespace}})
        has_definitions = any(obj["kind"] == "CustomResourceDefinition" for obj in objects)
        for obj in sorted(objects, key=lambda obj: (obj["kind"] not in _FIRST, pod_template(obj) is not None)):
            try:
                applied.append(await self._apply(await self._resource_of(obj, may_appear=has_definitions), obj))
            except (StatusError, UnknownResourceError) as error:
                raise DevError(f"{describe(obj)} was refused: {error}") from error

    async def _resource_of(self, obj: JSONObject, *, may_appear: bool) -> ResourceType:
        for _ in range(_POLLS // 6 if may_appear else 0):
            with contextlib.suppress(UnknownResourceError):  # its definition is not established yet
                return (await self.discovery.resource_of(obj)).type
            await self._client.clock.sleep(_POLL_SECONDS)
        return (await self.discovery.resource_of(obj)).type

    async def _apply(self, resource: ResourceType, obj: JSONObject) -> Applied:
        if not resource.namespaced:
            obj["metadata"].pop("namespace", None)
        name, namespace = obj["metadata"]["name"], obj["metadata"].get("namespace", "")
        if namespace not in ("", self._namespace):
            section(obj, "metadata", "labels")[HOME_LABEL] = self._namespace
        before = await find(self._client, resource, name, namespace)
        owner, replaced = _project_of(before) if before else "", None
        if owner not in ("", self._project) and _is_pruned(resource):
            raise DevError(
                f"{describe(obj)} in the namespace {namespace} belongs to the project {owner}: "
                f"choose another namespace with -n, or remove that project with 'dev --delete --name {owner}'"
            )
        if before and (owner or resource.kind in _RUNS_ONCE) and _must_be_replaced(before, obj):
            replaced = before
            await self._delete(resource, name, namespace)
            for _ in range(_POLLS):
                if not (before := await find(self._client, resource, name, namespace)):
                    break
                await self._client.clock.sleep(_POLL_SECONDS)
        try:
            stored = await self._client.apply(resource, obj, field_manager=FIELD_MANAGER, force=True)
        except StatusError:
            await self._recreate(resource, replaced)
            raise
        return Applied(resource, stored, before, replaced)

    async def roll_back(self, applied: Sequence[Applied]) -> None:
        """Undo a deployment: restore the objects that it changed and delete those that it created."""
        for change in reversed(applied):
            if change.before is None:
                await self._delete(change.resource, change.name, change.namespace)
                await self._recreate(change.resource, change.replaced)
            elif change.before["metadata"]["resourceVersion"] != change.obj["metadata"]["resourceVersion"]:
                await self._restore(change, change.before)

    async def _recreate(self, resource: ResourceType, replaced: JSONObject | None) -> None:
        """Bring back a Service that was deleted to be replaced. Jobs and Pods are not run a second time."""
        if replaced and resource.kind not in _RUNS_ONCE:
            metadata = {key: replaced["metadata"].get(key) for key in ("name", "namespace", "labels", "annotations")}
            obj = {"apiVersion": resource.api_version, "kind": resource.kind, "spec": replaced["spec"]}
            obj["metadata"] = {key: value for key, value in metadata.items() if value}
            await self._client.apply(resource, obj, field_manager=FIELD_MANAGER, force=True)

    async def _restore(self, change: Applied, before: JSONObject) -> None:
        current = await find(self._client, change.resource, change.name, change.namespace)
        if current is None:
            return
        metadata = {key: value for key, value in before["metadata"].items() if key != "resourceVersion"}
        if change.resource.group not in ("", "apps"):  # not every kind takes an unconditional update
            metadata["resourceVersion"] = current["metadata"]["resourceVersion"]
        await self._client.update(change.resource, {**before, "metadata": metadata})
        if change.resource.kind == "StatefulSet" and revision_of(before) != revision_of(change.obj):
            # Its controller would wait for the broken pod to become ready before replacing it.
            for pod in (await self._client.list(PODS, change.namespace, selection=self._selection))["items"]:
                if revision_of({**pod, "kind": "Pod"}) == revision_of(change.obj):
                    await self._delete(PODS, pod["metadata"]["name"], change.namespace)

    async def prune(self, keep: Sequence[Applied], *, everywhere: bool) -> tuple[list[str], list[str]]:
        """Delete the project's objects that are not in ``keep``: in its namespace or, with ``everywhere``, in all.

        Objects that hold data are spared. Return the names of the deleted and of the spared objects.
        """
        resources = [
            resource.type
            for resource in (await self.discovery.mapper()).preferred()
            if resource.type.namespaced and {"list", "delete"} <= resource.verbs and resource.type.kind != "Event"
        ]
        uids = {change.obj["metadata"]["uid"] for change in keep}
        lists = await asyncio.gather(*(self._list(resource, everywhere=everywhere) for resource in resources))
        if unlisted := [resource.kind for resource, listed in zip(resources, lists, strict=True) if listed is None]:
            logger.warning("these kinds cannot be listed, so none of them is deleted: %s", ", ".join(unlisted))
        deleted, kept = [], []
        for resource, listed in zip(resources, lists, strict=True):
            for metadata in (item["metadata"] for item in listed or ()):
                managers = {entry.get("manager") for entry in metadata.get("managedFields") or ()}
                home = metadata["labels"].get(HOME_LABEL, metadata["namespace"])
                is_own = FIELD_MANAGER in managers and home == self._namespace and not metadata.get("ownerReferences")
                if not is_own or metadata["uid"] in uids:
                    continue
                if resource.kind in _HOLDS_DATA:
                    kept.append(f"{resource.kind.lower()}/{metadata['name']}")
                else:
                    await self._delete(resource, metadata["name"], metadata["namespace"])
                    deleted.append(f"{resource.kind.lower()}/{metadata['name']}")
        return deleted, kept

    async def cluster_wide_objects(self) -> list[str]:
        """Return the names of the cluster-wide objects that have the project's label, as far as they can be listed."""
        served = (await self.discovery.mapper()).preferred()
        resources = [resource.type for resource in served if not resource.type.namespaced and "list" in resource.verbs]
        lists = await asyncio.gather(*(self._list(resource, everywhere=True) for resource in resources))
        return [
            describe({**item, "kind": resource.kind})
            for resource, listed in zip(resources, lists, strict=True)
            for item in listed or ()
            if _project_of(item) == self._project
        ]

    async def _list(self, resource: ResourceType, *, everywhere: bool) -> list[JSONObject] | None:
        """List the project's objects of one kind; None if that is forbidden or its aggregated API is unavailable."""
        selection = Selection(labels=self._selection.labels, metadata_only=True)
        try:
            listed = await self._client.list(resource, "" if everywhere else self._namespace, selection=selection)
        except StatusError as error:
            if error.code not in (HTTPStatus.FORBIDDEN, HTTPStatus.SERVICE_UNAVAILABLE):
                raise
            return None
        return listed["items"] or []

    async def _delete(self, resource: ResourceType, name: str, namespace: str) -> None:
        try:
            await self._client.delete(resource, name, namespace, options=_BACKGROUND)
        except StatusError as error:
            if not is_not_found(error):
                raise


def _project_of(obj: JSONObject) -> str:
    return str((obj["metadata"].get("labels") or {}).get(PROJECT_LABEL, ""))


def _is_pruned(resource: ResourceType) -> bool:
    """Whether objects of this kind are deleted with their project. Projects may share the others."""
    return resource.namespaced and resource.kind not in _HOLDS_DATA


def _must_be_replaced(live: JSONObject, wanted: JSONObject) -> bool:
    """Whether an immutable field differs: the pod template of a Job or Pod, or whether a Service is headless."""
    if wanted["kind"] == "Service" and wanted["apiVersion"] == "v1":
        return bool(live["spec"].get("clusterIP") == "None") != ((wanted.get("spec") or {}).get("clusterIP") == "None")
    return wanted["kind"] in _RUNS_ONCE and revision_of(live) != revision_of(wanted)


def revision_of(obj: JSONObject) -> str:
    """Return the ``sextant.dev/revision`` annotation, a content hash, of a pod or of a workload's pod template."""
    annotations = ((pod_template(obj) or {}).get("metadata") or {}).get("annotations") or {}
    return str(annotations.get(REVISION_ANNOTATION, ""))
