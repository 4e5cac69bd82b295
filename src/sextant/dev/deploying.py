"""Applies a project's Kubernetes objects with support for rollback, and prunes those that were removed from it."""

import asyncio
import logging
from collections.abc import Sequence
from dataclasses import dataclass
from http import HTTPStatus

from sextant._diagnosis.rollout import condition, is_rolled_out
from sextant.apimachinery.status import StatusError, suppress_status
from sextant.client.discovery import Discovery, UnknownResourceError
from sextant.client.lookup import ensure, find
from sextant.client.resources import NAMESPACES, PERSISTENTVOLUMECLAIMS, PODS, STATEFULSETS, ResourceType
from sextant.client.rest import RestClient, Selection
from sextant.cluster.applying import (
    DATA_KINDS,
    FIRST_KINDS,
    allow_recreate_strategy,
    claim_holders,
    claim_owners,
    delete_object,
    resource_type_of,
)
from sextant.dev.errors import DevError
from sextant.dev.ordering import DEPENDS_ON_ANNOTATION
from sextant.dev.workloads import (
    HOME_LABEL,
    PROJECT_LABEL,
    REVISION_ANNOTATION,
    SERVERS,
    describe,
    pod_template,
    section,
)
from sextant.foundation.jsonio import JSONObject

logger = logging.getLogger("sextant.dev")

FIELD_MANAGER = "sextant-dev"
_CLAIM = "PersistentVolumeClaim"
_RUNS_ONCE = ("Job", "Pod")
_POLL_SECONDS, _POLLS = 0.1, 600


@dataclass(frozen=True, slots=True)
class Applied:
    """The result of applying one object: the stored object, and its previous version for rollback.

    ``replaced`` is set in place of ``before`` if that version had to be deleted first. ``is_borrowed`` marks a
    volume claim that exists outside the project. It is neither changed nor ever deleted with the project.
    """

    resource: ResourceType
    obj: JSONObject
    before: JSONObject | None
    replaced: JSONObject | None = None
    is_borrowed: bool = False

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
        return previous is not None and is_pruned(self.resource) and not _project_of(previous)


class Deployer:
    """Applies and deletes the objects of one project.

    They carry its label, and ``sextant-dev`` manages their fields.
    """

    def __init__(self, client: RestClient, project: str, namespace: str) -> None:
        self._client, self.discovery = client, Discovery(client)
        self._project, self._namespace = project, namespace
        self._selection = Selection(labels=f"{PROJECT_LABEL}={project}")

    async def apply(
        self, objects: Sequence[JSONObject], applied: list[Applied], *, is_retry: bool = False, is_new_run: bool = False
    ) -> None:
        """Apply a project's Kubernetes objects, workloads last.

        Each result is appended to ``applied`` at once, so that the caller can roll back after a failure partway.
        With ``is_retry``, what an earlier attempt left unready starts afresh. With ``is_new_run``, so do the one-off
        services of a Compose file, as with each ``compose up``.
        """
        used = {self._namespace, *(obj["metadata"].get("namespace") or self._namespace for obj in objects)}
        for namespace in sorted(used - {obj["metadata"]["name"] for obj in objects if obj["kind"] == "Namespace"}):
            await ensure(self._client, NAMESPACES, {"metadata": {"name": namespace}})
        has_definitions = any(obj["kind"] == "CustomResourceDefinition" for obj in objects)
        for obj in sorted(objects, key=lambda obj: (obj["kind"] not in FIRST_KINDS, pod_template(obj) is not None)):
            try:
                resource = await resource_type_of(self.discovery, obj, self._client.clock, may_appear=has_definitions)
                unready = await self._unready_pods(resource, obj) if is_retry else []
                applied.append(await self._apply(resource, obj, is_retry=is_retry, is_new_run=is_new_run))
                for pod in unready:  # they would sit out their back-off, and be taken for a new failure
                    await self._delete(PODS, pod["metadata"]["name"], pod["metadata"]["namespace"])
            except (StatusError, UnknownResourceError) as error:
                raise DevError(f"{describe(obj)} was refused: {error}") from error

    async def _unready_pods(self, resource: ResourceType, obj: JSONObject) -> list[JSONObject]:
        """Return the unready pods of the live version of a long-running workload."""
        name, namespace = obj["metadata"]["name"], obj["metadata"].get("namespace", "")
        if resource.kind not in SERVERS or not (live := await find(self._client, resource, name, namespace)):
            return []
        if resource.kind == "Deployment" and revision_of(live) != revision_of(obj):  # its rollout replaces them
            return []
        pods = (await self._client.list(PODS, namespace, selection=self._selection))["items"]
        current = (pod for pod in pods if revision_of({**pod, "kind": "Pod"}) == revision_of(live))
        return [pod for pod in current if not condition(pod, "Ready", "True")]

    async def _apply(self, resource: ResourceType, obj: JSONObject, *, is_retry: bool, is_new_run: bool) -> Applied:
        if not resource.namespaced:
            obj["metadata"].pop("namespace", None)
        name, namespace = obj["metadata"]["name"], obj["metadata"].get("namespace", "")
        if namespace not in ("", self._namespace):
            section(obj, "metadata", "labels")[HOME_LABEL] = self._namespace
        before = await find(self._client, resource, name, namespace)
        owner, replaced = _project_of(before) if before else "", None
        if before and resource.kind == _CLAIM and owner != self._project:
            return Applied(resource, before, before, is_borrowed=True)
        if owner not in ("", self._project) and is_pruned(resource):
            raise DevError(
                f"{describe(obj)} in the namespace {namespace} belongs to the project {owner}: "
                f"choose another namespace with -n, or remove that project with 'dev --delete --name {owner}'"
            )
        runs_again = resource.kind in _RUNS_ONCE and (
            (is_retry and before and not is_rolled_out(before))
            or (is_new_run and DEPENDS_ON_ANNOTATION in (obj["metadata"].get("annotations") or {}))
        )
        if before and (owner or resource.kind in _RUNS_ONCE) and (runs_again or _must_be_replaced(before, obj)):
            replaced = before
            await self._delete(resource, name, namespace)
            for _ in range(_POLLS):
                if not (before := await find(self._client, resource, name, namespace)):
                    break
                await self._client.clock.sleep(_POLL_SECONDS)
        if before and resource.kind == "Deployment" and _selector(before) == _selector(obj):
            obj["spec"]["selector"] = before["spec"]["selector"]  # it is immutable, and may be older than that label
        if before:
            await allow_recreate_strategy(self._client, resource, before, obj)
        try:
            stored = await self._client.apply(resource, obj, field_manager=FIELD_MANAGER, force=True)
        except StatusError:
            await self._recreate(resource, replaced)
            raise
        return Applied(resource, stored, before, replaced)

    async def roll_back(self, applied: Sequence[Applied]) -> None:
        """Undo a deployment: restore what it changed and delete what it created, except what holds data."""
        for change in reversed(applied):
            if change.before is None and change.resource.kind in DATA_KINDS:
                continue
            if change.before is None:
                try:
                    await self._release_claims(change.resource, change.obj["metadata"])
                except DevError as error:  # the rest is still rolled back
                    logger.warning("%s", error)
                    continue
                if change.obj["metadata"]["uid"] in await claim_holders(self._client, self.discovery, change.namespace):
                    continue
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

    async def prune(
        self, keep: Sequence[Applied], *, everywhere: bool, volumes: bool = False
    ) -> tuple[list[str], list[str]]:
        """Delete the project's objects that are not in ``keep``: in its namespace or, with ``everywhere``, in all.

        Without ``volumes``, volume claims are spared, and so are the objects whose deletion would take one along.
        Return the names of the deleted and of the spared objects.
        """
        uids = {change.obj["metadata"]["uid"] for change in keep}
        deleted, kept = [], []
        own = await self.own_objects(everywhere=everywhere)
        released = [await self._release_claims(*one) for one in own if not volumes and one[1]["uid"] not in uids]
        if any(released):  # without an owner, they may be the project's own objects
            own = await self.own_objects(everywhere=everywhere)
        namespaces = {metadata["namespace"] for _, metadata in own if not volumes and metadata["uid"] not in uids}
        holders = {
            uid for namespace in namespaces for uid in await claim_holders(self._client, self.discovery, namespace)
        }
        for resource, metadata in own:
            if metadata["uid"] in uids:
                continue
            if metadata["uid"] in holders or (resource.kind in DATA_KINDS and not volumes):
                kept.append(f"{resource.kind.lower()}/{metadata['name']}")
            else:
                await self._delete(resource, metadata["name"], metadata["namespace"])
                deleted.append(f"{resource.kind.lower()}/{metadata['name']}")
        return deleted, kept

    async def _release_claims(self, resource: ResourceType, metadata: JSONObject) -> bool:
        """Make the claims that would be deleted with a StatefulSet outlive it. Return whether there may be any.

        Raises ``DevError`` if its controller does not confirm that in time. The set must then not be deleted.
        """
        if (resource.group, resource.kind) != (STATEFULSETS.group, STATEFULSETS.kind):
            return False
        name, namespace, policy = metadata["name"], metadata["namespace"], "persistentVolumeClaimRetentionPolicy"
        if (live := await find(self._client, STATEFULSETS, name, namespace)) is None:
            return False
        if (live["spec"].get(policy) or {}).get("whenDeleted") == "Delete":
            retain = {"spec": {policy: {"whenDeleted": "Retain"}}}
            live = await self._client.patch(STATEFULSETS, name, retain, namespace)
        elif all(owner["uid"] != live["metadata"]["uid"] for _, owner in await claim_owners(self._client, namespace)):
            return False
        for _ in range(_POLLS):  # until its controller has seen that, it would put the owner references back
            if (live.get("status") or {}).get("observedGeneration", 0) >= live["metadata"]["generation"]:
                break
            await self._client.clock.sleep(_POLL_SECONDS)
            live = await self._client.get(STATEFULSETS, name, namespace)
        else:
            raise DevError(
                f"statefulset/{name} is not deleted, as its volume claims could go with it: its controller has not "
                f"confirmed 'whenDeleted: Retain' within {_POLLS * _POLL_SECONDS:.0f} s. Try again when it is running"
            )
        claims = (await self._client.list(PERSISTENTVOLUMECLAIMS, namespace))["items"] or ()
        for claim in claims:
            owners = claim["metadata"].get("ownerReferences") or []
            if (others := [owner for owner in owners if owner["uid"] != live["metadata"]["uid"]]) != owners:
                patch = {"metadata": {"ownerReferences": others or None}}
                await self._client.patch(PERSISTENTVOLUMECLAIMS, claim["metadata"]["name"], patch, namespace)
        return True

    async def own_objects(self, *, everywhere: bool) -> list[tuple[ResourceType, JSONObject]]:
        """Return the type and metadata of the project's namespaced objects."""
        resources = [
            resource.type
            for resource in (await self.discovery.mapper()).preferred()
            if resource.type.namespaced and {"list", "delete"} <= resource.verbs and resource.type.kind != "Event"
        ]
        lists = await asyncio.gather(*(self._list(resource, everywhere=everywhere) for resource in resources))
        if unlisted := [resource.kind for resource, listed in zip(resources, lists, strict=True) if listed is None]:
            logger.warning("these kinds cannot be listed, so none of them is deleted: %s", ", ".join(unlisted))
        own = []
        for resource, listed in zip(resources, lists, strict=True):
            for metadata in (item["metadata"] for item in listed or ()):
                managers = {entry.get("manager") for entry in metadata.get("managedFields") or ()}
                home = metadata["labels"].get(HOME_LABEL, metadata["namespace"])
                if FIELD_MANAGER in managers and home == self._namespace and not metadata.get("ownerReferences"):
                    own.append((resource, metadata))
        return own

    async def adopt_claims(self) -> None:
        """Make the volume claims of the project's StatefulSets its own objects, so that they are found without them.

        A claim that is older than its StatefulSet was made by somebody else, and is left alone.
        """
        for stateful_set in await self._items(STATEFULSETS, self._selection):
            templates = stateful_set["spec"].get("volumeClaimTemplates") or ()
            prefixes = {f"{template['metadata']['name']}-{stateful_set['metadata']['name']}" for template in templates}
            for claim in await self._items(PERSISTENTVOLUMECLAIMS, Selection(labels=f"!{PROJECT_LABEL}")):
                prefix, _, ordinal = (name := claim["metadata"]["name"]).rpartition("-")
                is_older = claim["metadata"]["creationTimestamp"] < stateful_set["metadata"]["creationTimestamp"]
                if prefix in prefixes and ordinal.isdigit() and not is_older:
                    metadata = {"name": name, "namespace": self._namespace, "labels": {PROJECT_LABEL: self._project}}
                    obj = {"apiVersion": "v1", "kind": _CLAIM, "metadata": metadata}
                    await self._client.apply(PERSISTENTVOLUMECLAIMS, obj, field_manager=FIELD_MANAGER, force=True)

    async def _items(self, resource: ResourceType, selection: Selection) -> list[JSONObject]:
        with suppress_status(HTTPStatus.FORBIDDEN):  # pruning reports the kinds that cannot be listed
            return (await self._client.list(resource, self._namespace, selection=selection))["items"] or []
        return []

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
        await delete_object(self._client, resource, name, namespace)


def _project_of(obj: JSONObject) -> str:
    return str((obj["metadata"].get("labels") or {}).get(PROJECT_LABEL, ""))


def is_pruned(resource: ResourceType) -> bool:
    """Whether objects of this kind are deleted with their project. Projects may share the others."""
    return resource.namespaced and resource.kind not in DATA_KINDS


def _selector(deployment: JSONObject) -> JSONObject:
    """Return a Deployment's selector without the project's label."""
    selector = (deployment.get("spec") or {}).get("selector") or {}
    labels = {key: value for key, value in (selector.get("matchLabels") or {}).items() if key != PROJECT_LABEL}
    return {**selector, "matchLabels": labels}


def _must_be_replaced(live: JSONObject, wanted: JSONObject) -> bool:
    """Whether an immutable field differs: the pod template of a Job or Pod, or whether a Service is headless."""
    if wanted["kind"] == "Service" and wanted["apiVersion"] == "v1":
        return bool(live["spec"].get("clusterIP") == "None") != ((wanted.get("spec") or {}).get("clusterIP") == "None")
    return wanted["kind"] in _RUNS_ONCE and revision_of(live) != revision_of(wanted)


def revision_of(obj: JSONObject) -> str:
    """Return the ``sextant.dev/revision`` annotation, a content hash, of a pod or of a workload's pod template."""
    annotations = ((pod_template(obj) or {}).get("metadata") or {}).get("annotations") or {}
    return str(annotations.get(REVISION_ANNOTATION, ""))
