"""Applies a project's Kubernetes objects with support for rollback, and prunes those that were removed from it."""

import asyncio
import logging
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from http import HTTPStatus

from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.apply.applier import FIRST_KINDS, Applier
from sextant._shared.kube.client.apply.journal import REQUEST_ERRORS, RUNS_ONCE, Change, undo
from sextant._shared.kube.client.apply.pruning import DATA_KINDS, delete_object
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import JOBS, PERSISTENTVOLUMECLAIMS, PODS, STATEFULSETS, ResourceType
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.projects import EXTERNAL_ANNOTATION
from sextant._shared.kube.kinds.workloads.rollout import condition, has_missed_image, is_rolled_out
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.deploying.borrowing import borrow
from sextant._tools.project.deploying.hibernation import STOP_WITH, declared_switch, is_hibernating, wake
from sextant._tools.project.deploying.job_files import name_job_files
from sextant._tools.project.deploying.ownership import FIELD_MANAGER, Owner, Ownership, Standing, is_made_by_dev
from sextant._tools.project.deploying.removal import Found, Reason, Remover
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.ordering import DEPENDS_ON_ANNOTATION
from sextant._tools.project.manifests.workloads import (
    HOME_LABEL,
    PROJECT_LABEL,
    REVISION_ANNOTATION,
    SERVERS,
    describe,
    section,
)
from sextant._tools.project.trust.approval import Trust

logger = logging.getLogger("sextant.dev")

_CLAIM = "PersistentVolumeClaim"


@dataclass(frozen=True, slots=True)
class Applied(Change):
    """An entry in a project's journal."""

    is_borrowed: bool = False
    """Marks an object that exists outside the project. It is neither changed nor ever deleted with it."""

    @property
    def is_adopted(self) -> bool:
        """Whether the object existed outside any project, and will now be deleted with this one."""
        previous = self.before or self.replaced
        return previous is not None and is_pruned(self.resource) and not _project_of(previous)


class Deployer:
    """Applies and deletes the objects of one project.

    They carry its label, and ``sextant-dev`` manages their fields.
    """

    def __init__(
        self,
        client: RestClient,
        project: str,
        namespace: str,
        trust: Trust | None = None,
        report: Callable[[str], None] = logger.debug,
    ) -> None:
        self._client, self.discovery = client, Discovery(client)
        self._project = project
        self._namespace = namespace
        self._owner = Owner(project, namespace)
        self._report = report
        self.ownership = Ownership(client, self.discovery, self._owner, trust or Trust())
        self._applier = Applier(client, self.discovery, FIELD_MANAGER)
        self._selection = Selection(labels=f"{PROJECT_LABEL}={project}")

    async def apply(
        self,
        objects: Sequence[JSONObject],
        applied: list[Applied],
        *,
        is_retry: bool = False,
        is_new_run: bool = False,
        repeated: Sequence[JSONObject] = (),
    ) -> None:
        """Apply a project's Kubernetes objects, workloads last.

        Each result is appended to ``applied`` at once, so that the caller can roll back after a failure partway.
        With ``is_retry``, what an earlier attempt left unready starts afresh. With ``is_new_run``, so do the one-off
        services of a Compose file, as with each ``compose up``, and the pods that have missed an image, which may
        have been loaded since. The Jobs and Pods in ``repeated`` always do.
        """
        used = {self._namespace, *(obj["metadata"].get("namespace") or self._namespace for obj in objects)}
        for namespace in sorted(used - {obj["metadata"]["name"] for obj in objects if obj["kind"] == "Namespace"}):
            await self._owner.ensure_namespace(self._client, namespace)
        for obj in sorted(objects, key=lambda obj: (obj["kind"] not in FIRST_KINDS, pod_template(obj) is not None)):
            try:
                resource = await self._applier.resource_of(obj)
                unready = await self._unready_pods(resource, obj) if is_retry or is_new_run else []
                stale = [pod for pod in unready if is_retry or has_missed_image(pod)]
                is_one_off = DEPENDS_ON_ANNOTATION in meta.annotations(obj)
                is_repeated = (is_new_run and is_one_off) or any(obj is other for other in repeated)
                is_retried = is_retry or bool(stale)
                await self._apply(resource, obj, applied, is_retry=is_retried, is_repeated=is_repeated)
                for pod in stale if resource.kind in SERVERS else ():  # their back-off would pass for a new failure
                    await delete_object(self._client, PODS, pod["metadata"]["name"], pod["metadata"]["namespace"])
            except DevError:
                raise
            except SextantError as error:
                raise DevError(f"{describe(obj)} was refused: {error}") from error

    async def _unready_pods(self, resource: ResourceType, obj: JSONObject) -> list[JSONObject]:
        """Return the unready pods of the live version of a workload."""
        name = obj["metadata"]["name"]
        namespace = obj["metadata"].get("namespace", "")
        is_workload = resource.kind in SERVERS or resource in RUNS_ONCE
        if not is_workload or not (live := await find(self._client, resource, name, namespace)):
            return []
        if resource.kind == "Deployment" and revision_of(live) != revision_of(obj):  # its rollout replaces them
            return []
        pods = (await self._client.list(PODS, namespace, selection=self._selection))["items"]
        current = (pod for pod in pods if revision_of({**pod, "kind": "Pod"}) == revision_of(live))
        return [pod for pod in current if not condition(pod, "Ready", "True")]

    async def _apply(
        self, resource: ResourceType, obj: JSONObject, applied: list[Applied], *, is_retry: bool, is_repeated: bool
    ) -> None:
        if not resource.namespaced:
            obj["metadata"].pop("namespace", None)
        name = obj["metadata"]["name"]
        namespace = obj["metadata"].get("namespace", "")
        before = await find(self._client, resource, name, namespace)
        standing = await self.ownership.admit(resource, obj, before) if before else Standing.OWN
        if before and standing is not Standing.OWN:
            await self._record_borrower(resource, before, standing)
        if before and standing is Standing.BORROWED:
            applied.append(Applied(resource, before, before, is_borrowed=True))
            return
        if namespace != self._namespace and (namespace or _is_deleted_with_project(resource, before, standing)):
            section(obj, "metadata", "labels")[HOME_LABEL] = self._namespace
        is_own = standing is Standing.OWN
        runs_again = resource in RUNS_ONCE and ((is_retry and before and not is_rolled_out(before)) or is_repeated)
        if resource == JOBS:
            name_job_files(obj, before, runs_again=bool(runs_again))
        if before and (is_own or resource in RUNS_ONCE) and (runs_again or _must_be_replaced(resource, before, obj)):
            applied.append(Applied(resource, await self._applier.replace(resource, obj, before), None, before))
            return
        if before and resource.kind == "Deployment" and _selector(before) == _selector(obj):
            obj["spec"]["selector"] = before["spec"]["selector"]  # it is immutable, and may be older than that label
        is_declared = declared_switch(obj["metadata"]) is not None
        if before and is_hibernating(before):
            if is_declared or STOP_WITH in meta.annotations(before):  # a number of members must never be absent
                before = await self._applier.apply(resource, obj)
            before = await wake(self._client, resource, before)
        await self._write(resource, obj, before, applied)

    async def _record_borrower(self, resource: ResourceType, live: JSONObject, standing: Standing) -> None:
        """Label a cluster-wide object that two projects use with its borrower.

        If this project adopts the object, the former owner is the borrower.
        """
        if resource.namespaced or not _project_of(live):
            return
        if standing is Standing.BORROWED:
            borrower = self._owner
        elif home := meta.labels(live).get(HOME_LABEL):
            borrower = Owner(_project_of(live), home)
        else:
            return
        try:
            await borrow(self._client, resource, live, borrower.borrower_label)
        except StatusError as error:
            if error.code != HTTPStatus.FORBIDDEN:
                raise
            logger.warning("%s will be deleted with the project %s: %s", describe(live), _project_of(live), error)

    async def _write(
        self, resource: ResourceType, obj: JSONObject, before: JSONObject | None, applied: list[Applied]
    ) -> None:
        """Apply an object and enter it in the journal, even if only the answer is lost."""
        try:
            applied.append(Applied(resource, await self._applier.apply(resource, obj), before))
        except (Exception, asyncio.CancelledError) as failure:
            try:
                if stored := await self._applier.find_unanswered(resource, obj, before, failure):
                    applied.append(Applied(resource, stored, before))
            except REQUEST_ERRORS as error:
                logger.warning("%s may be applied, and is not rolled back: %s", describe(obj), one_sentence(error))
            raise

    async def roll_back(self, applied: Sequence[Applied]) -> bool:
        """Undo a deployment, except what holds data. Warn of what is left, and return whether nothing is."""
        left = await undo(self._client, self.discovery, applied, FIELD_MANAGER)
        for change in applied:
            try:
                await self._delete_broken_pods(change)
            except REQUEST_ERRORS as error:
                left.append(f"the pods of {describe(change.obj)} are not rolled back: {one_sentence(error)}")
        for line in left:
            logger.warning("%s", line)
        return not left

    async def _delete_broken_pods(self, change: Applied) -> None:
        """Delete the pods of a StatefulSet's undone revision. Its controller would wait for them to become ready."""
        if change.resource != STATEFULSETS or not change.before:
            return
        live = await find(self._client, STATEFULSETS, change.name, change.namespace)
        if live and revision_of(live) != revision_of(change.obj):
            for pod in (await self._client.list(PODS, change.namespace, selection=self._selection))["items"]:
                if revision_of({**pod, "kind": "Pod"}) == revision_of(change.obj):
                    await delete_object(self._client, PODS, pod["metadata"]["name"], change.namespace)

    async def prune(
        self,
        keep: Sequence[Applied],
        *,
        everywhere: bool,
        volumes: bool = False,
        external: Collection[str] = (),
        is_asked: bool = False,
    ) -> tuple[list[str], dict[str, Reason]]:
        """Delete the project's objects that are not in ``keep``. With ``everywhere``, other namespaces count too.

        Without ``volumes``, what may hold data is spared, and so is the project's operator for that.
        Namespaced custom objects without a sign of data go if the user has asked to delete the project.
        If nothing is kept, operators are asked to stop the objects that own a volume claim.
        A claim that is annotated as external, or named in ``external``, is always spared.
        Return the names of the objects that are gone, and why each of the others is spared.
        """
        uids = {change.obj["metadata"]["uid"] for change in keep}
        await self.adopt_claims(everywhere=everywhere, except_of=uids)
        return await self._remover().prune(uids, external, everywhere=everywhere, volumes=volumes, is_asked=is_asked)

    async def remove_holders(self, *, volumes: bool) -> dict[str, str]:
        """Delete the project's empty namespaces and the like. Return why each other cluster-wide object stays."""
        return await self._remover().remove_holders(volumes=volumes)

    async def prunable(self) -> list[Found]:
        """Return the objects that ``prune`` may delete if it keeps none, and spares the volumes."""
        return await self._remover().prunable()

    async def own_objects(self, *, everywhere: bool) -> list[Found]:
        """Return the project's namespaced objects."""
        return await self._remover().namespaced_objects(everywhere=everywhere)

    def _remover(self) -> Remover:
        return Remover(self._client, self.discovery, self._owner, self._report)

    async def adopt_claims(self, *, everywhere: bool = False, except_of: Collection[str] = ()) -> None:
        """Make the volume claims of the project's StatefulSets its own objects, so that they are found without them.

        A claim that is older than its StatefulSet was made by somebody else, and is left alone.
        So are those of the StatefulSets whose UIDs are in ``except_of``.
        """
        for stateful_set in await self._items(STATEFULSETS, "" if everywhere else self._namespace, self._selection):
            namespace = meta.namespace(stateful_set)
            home = meta.labels(stateful_set).get(HOME_LABEL, namespace)
            if home != self._namespace or meta.uid(stateful_set) in except_of:
                continue
            labels = {PROJECT_LABEL: self._project} | ({HOME_LABEL: home} if home != namespace else {})
            templates = stateful_set["spec"].get("volumeClaimTemplates") or ()
            prefixes = {f"{template['metadata']['name']}-{stateful_set['metadata']['name']}" for template in templates}
            for claim in await self._items(PERSISTENTVOLUMECLAIMS, namespace, Selection(labels=f"!{PROJECT_LABEL}")):
                prefix, _, ordinal = (name := claim["metadata"]["name"]).rpartition("-")
                is_older = claim["metadata"]["creationTimestamp"] < stateful_set["metadata"]["creationTimestamp"]
                if prefix in prefixes and ordinal.isdigit() and not is_older:
                    metadata = {
                        "name": name,
                        "namespace": namespace,
                        "labels": labels,
                        "annotations": {EXTERNAL_ANNOTATION: "false"},
                    }
                    obj = {"apiVersion": "v1", "kind": _CLAIM, "metadata": metadata}
                    await self._client.apply(PERSISTENTVOLUMECLAIMS, obj, field_manager=FIELD_MANAGER, force=True)

    async def _items(self, resource: ResourceType, namespace: str, selection: Selection) -> list[JSONObject]:
        with suppress_status(HTTPStatus.FORBIDDEN):  # pruning reports the kinds that cannot be listed
            return (await self._client.list(resource, namespace, selection=selection))["items"] or []
        return []


def _is_deleted_with_project(resource: ResourceType, before: JSONObject | None, standing: Standing) -> bool:
    """Whether a cluster-wide object will be deleted with the project, which ``HOME_LABEL`` then records.

    An adopted namespace, CRD or PersistentVolume will not, as it may hold other people's data.
    """
    if before is None or (standing is Standing.OWN and HOME_LABEL in meta.labels(before)):
        return True
    return resource.kind not in DATA_KINDS and (standing is Standing.FOREIGN or is_made_by_dev(before))


def _project_of(obj: JSONObject) -> str:
    return str((obj["metadata"].get("labels") or {}).get(PROJECT_LABEL, ""))


def is_pruned(resource: ResourceType) -> bool:
    """Whether objects of this kind always belong to one project, and end with it. Projects may share the others."""
    return resource.namespaced and resource.kind not in DATA_KINDS


def _selector(deployment: JSONObject) -> JSONObject:
    """Return a Deployment's selector without the project's label."""
    selector = (deployment.get("spec") or {}).get("selector") or {}
    labels = {key: value for key, value in (selector.get("matchLabels") or {}).items() if key != PROJECT_LABEL}
    return {**selector, "matchLabels": labels}


def _must_be_replaced(resource: ResourceType, live: JSONObject, wanted: JSONObject) -> bool:
    """Whether an immutable field differs: the pod template of a Job or Pod, or whether a Service is headless."""
    if wanted["kind"] == "Service" and wanted["apiVersion"] == "v1":
        return bool(live["spec"].get("clusterIP") == "None") != ((wanted.get("spec") or {}).get("clusterIP") == "None")
    return resource in RUNS_ONCE and revision_of(live) != revision_of(wanted)


def revision_of(obj: JSONObject) -> str:
    """Return the ``sextant.dev/revision`` annotation, a content hash, of a pod or of a workload's pod template."""
    annotations = ((pod_template(obj) or {}).get("metadata") or {}).get("annotations") or {}
    return str(annotations.get(REVISION_ANNOTATION, ""))
