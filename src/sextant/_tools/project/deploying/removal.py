"""Deletes the objects that a project no longer has, or all of them, and waits until they are gone.

Custom objects go first, since their operator may be among the others and has to finalize them. Namespaces,
CustomResourceDefinitions and PersistentVolumes go last, and only with the project, and only if they hold nothing.
What another project uses stays, as does what Helm's resource policy keeps. So does what may hold data, unless the
volumes are to go too. A namespaced custom object only may hold data, so it goes when the project is deleted.
"""

import asyncio
import logging
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from typing import NamedTuple

from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.apply.journal import wait_until_gone
from sextant._shared.kube.client.apply.pruning import (
    DATA_KINDS,
    HOLDS_DATA,
    MAY_HOLD_DATA,
    OWNS_CLAIM,
    ClaimsAtRiskError,
    Pruner,
    delete_object,
    release_claims,
)
from sextant._shared.kube.client.apply.stateless_kinds import (
    REQUEST_HOOK_GROUPS,
    WORKLOAD_GROUPS,
    is_cluster_setting,
    may_hold_data,
)
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import (
    CLUSTERROLES,
    NAMESPACES,
    PERSISTENTVOLUMECLAIMS,
    PERSISTENTVOLUMES,
    ROLES,
    ResourceType,
)
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.projects import EXTERNAL_ANNOTATION
from sextant._tools.project.deploying.borrowing import borrowers, give_back
from sextant._tools.project.deploying.claim_users import find_user
from sextant._tools.project.deploying.hibernation import STOP_WITH, hibernate
from sextant._tools.project.deploying.ownership import FIELD_MANAGER, Owner, is_made_by_dev
from sextant._tools.project.deploying.shared_claims import is_lent
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.workloads import HOME_LABEL, PROJECT_LABEL
from sextant._tools.project.records import list_records

logger = logging.getLogger("sextant.dev")

_SNAPSHOT_GROUPS = ("snapshot.storage.k8s.io", "groupsnapshot.storage.k8s.io")
_IN_EVERY_NAMESPACE = ("serviceaccount/default", "configmap/kube-root-ca.crt", "configmap/istio-ca-root-cert")


class Reason(NamedTuple):
    """Why an object is not deleted, and what would delete it."""

    cause: str
    remedy: str = "--volumes deletes it"

    def __str__(self) -> str:
        return f"{self.cause}: {self.remedy}"


_BY_HAND = "'sextant delete' removes it"
_RESOURCE_POLICY = "helm.sh/resource-policy"
_HAS_KEEP_POLICY = Reason(f"it has {_RESOURCE_POLICY}: keep", _BY_HAND)


class Found(NamedTuple):
    """An object of the cluster, with only its metadata."""

    resource: ResourceType
    metadata: JSONObject

    @property
    def name(self) -> str:
        return f"{self.resource.kind.lower()}/{self.metadata['name']}"

    @property
    def obj(self) -> JSONObject:
        return {"metadata": self.metadata}

    @property
    def is_claim(self) -> bool:
        return self.resource.kind == PERSISTENTVOLUMECLAIMS.kind

    @property
    def has_keep_policy(self) -> bool:
        return str(meta.annotations(self.obj).get(_RESOURCE_POLICY, "")).strip().lower() == "keep"

    @property
    def is_custom(self) -> bool:
        return self.resource.group not in WORKLOAD_GROUPS and not is_cluster_setting(self.resource)


@dataclass(slots=True)
class Remover:
    """Finds and deletes the objects of one project. ``report`` is told of each that is gone."""

    client: RestClient
    discovery: Discovery
    owner: Owner
    report: Callable[[str], None]
    _deleted: list[str] = field(default_factory=list)

    async def namespaced_objects(self, *, everywhere: bool) -> list[Found]:
        """Return the project's objects in its namespace or, with ``everywhere``, in all that the user may list."""
        namespace = "" if everywhere else self.owner.namespace
        found, unlisted = await self._list_all(namespace, self._selector, namespaced=True)
        if unlisted:
            logger.warning("these kinds cannot be listed, so none of them is deleted: %s", ", ".join(unlisted))
        return [one for one in found if self.owner.has(one.obj) and _is_applied(one.metadata)]

    async def cluster_wide_objects(self) -> list[Found]:
        """Return the cluster-wide objects that the project has applied. A user who may not list a kind has none."""
        found, _ = await self._list_all("", self._selector, namespaced=False)
        return [one for one in found if self.owner.has(one.obj) and _is_applied(one.metadata)]

    async def prune(
        self, kept_uids: Collection[str], external: Collection[str], *, everywhere: bool, volumes: bool, is_asked: bool
    ) -> tuple[list[str], dict[str, Reason]]:
        """Delete the objects other than ``kept_uids``. Return the names of those that are gone, and why others stay."""
        try:
            unused = await self._unused(kept_uids, everywhere=everywhere)
            released = [await release_claims(self.client, *one) for one in unused if not volumes]
            if any(released):  # without an owner, they may be the project's own objects
                unused = await self._unused(kept_uids, everywhere=everywhere)
            pruner = Pruner(self.client, self.discovery)
            delete = partial(self._delete, pruner=pruner, external=external, volumes=volumes, is_asked=is_asked)
            spared: dict[str, Reason] = {}
            for turn in sorted(set(map(_turn, unused))):
                due = [one for one in unused if _turn(one) == turn]
                outcomes = [(one, await delete(one)) for one in due]
                await self._wait_for([one for one, reason in outcomes if not reason])
                spared |= {one.name: reason for one, reason in outcomes if reason}
                for one, reason in outcomes:
                    if reason and not kept_uids and _is_stopped_instead(one, reason):
                        await self._stop(one)
                staying = [one for one, reason in outcomes if reason and one.is_custom]
                later = [one for one in unused if _turn(one) > turn]
                if operated := await self._first_operated(staying, later, kept_uids):
                    needed = Reason(f"it may belong to the operator of {operated.name}", spared[operated.name].remedy)
                    spared |= {one.name: Reason(HOLDS_DATA) if one.is_claim else needed for one in later}
                    return self._deleted, spared
        except ClaimsAtRiskError as error:
            raise DevError(str(error)) from error
        await self._give_back(kept_uids)
        return self._deleted, spared

    async def prunable(self) -> list[Found]:
        """Return the objects that ``prune`` may delete if it is asked to keep none, and spares the volumes."""
        found = await self._unused((), everywhere=True)
        return [one for one in found if not (one.is_claim or one.has_keep_policy) and _goes_with_project(one)]

    async def remove_holders(self, *, volumes: bool) -> dict[str, str]:
        """Delete the project's empty namespaces, its CRDs without objects, and its unclaimed PersistentVolumes.

        The last go only with ``volumes``. Return why each cluster-wide object stays that ``prune`` has not named.
        """
        reasons = {}
        for one in await self.cluster_wide_objects():
            if one.resource.kind not in DATA_KINDS and await self._is_made(one):
                continue
            if reason := await self._why_it_stays(one, volumes=volumes):
                reasons[one.name] = reason
            else:
                await delete_object(self.client, one.resource, one.metadata["name"], "", one.metadata["uid"])
                await self._wait_for([one])
        return reasons

    @property
    def _selector(self) -> str:
        return f"{PROJECT_LABEL}={self.owner.name}"

    async def _unused(self, kept_uids: Collection[str], *, everywhere: bool) -> list[Found]:
        found = await self.namespaced_objects(everywhere=everywhere)
        for one in await self.cluster_wide_objects():
            if (
                one.resource.kind not in DATA_KINDS
                and one.metadata["uid"] not in kept_uids
                and await self._is_made(one)
            ):
                found.append(one)
        return [one for one in found if one.metadata["uid"] not in kept_uids]

    async def _is_made(self, one: Found) -> bool:
        """Whether the project has created a cluster-wide object.

        One without the label of a home namespace could belong to another project of the same name.
        """
        if HOME_LABEL in meta.labels(one.obj):
            return True
        with suppress_status(HTTPStatus.FORBIDDEN):
            homes = {record.namespace for record in await list_records(self.client) if record.name == self.owner.name}
            return homes == {self.owner.namespace} and is_made_by_dev(one.obj)
        return False

    async def _delete(
        self, one: Found, pruner: Pruner, external: Collection[str], *, volumes: bool, is_asked: bool
    ) -> Reason | None:
        """Ask for the deletion of an object, or return why it has to stay."""
        name = one.metadata["name"]
        uid = one.metadata["uid"]
        if one.has_keep_policy:
            return _HAS_KEEP_POLICY
        if cause := self._use_by_others(one):
            return Reason(cause, "repeat the command once that project is deleted")
        if not volumes:
            cause = await pruner.prune(*one, is_asked=is_asked and _goes_with_project(one))
            return Reason(cause) if cause else None
        if one.is_claim:
            if name in external or meta.annotations(one.obj).get(EXTERNAL_ANNOTATION) == "true":
                return Reason("it may be external", _BY_HAND)
            if await is_lent(self.client, uid):
                return Reason("another project mounts it", _BY_HAND)
            if user := await find_user(self.client, self.discovery, one.obj):
                return Reason(f"{user} mounts it", "repeat the command once that is deleted")
        with suppress_status(HTTPStatus.CONFLICT):  # it is gone, and someone else's object has its name
            await delete_object(self.client, one.resource, name, meta.namespace(one.obj), uid)
        return None

    async def _first_operated(
        self, custom: Sequence[Found], unused: Sequence[Found], kept_uids: Collection[str]
    ) -> Found | None:
        """Return one of the ``custom`` objects whose operator may be among the ``unused`` ones.

        An operator comes with the definition of its kind, or with the rights to that kind's group.
        """
        if not (custom and unused):
            return None
        dropped = {one.name for one in await self.cluster_wide_objects() if one.metadata["uid"] not in kept_uids}
        bindings = (one for one in unused if one.resource.kind in ("RoleBinding", "ClusterRoleBinding"))
        groups = {group for binding in bindings for group in await self._granted_groups(binding)}
        for one in custom:
            definition = f"customresourcedefinition/{one.resource.plural}.{one.resource.group}"
            if definition in dropped or groups & {one.resource.group, "*"}:
                return one
        return None

    async def _granted_groups(self, binding: Found) -> list[str]:
        """Return the API groups to which a role binding gives rights; ``*`` stands for all, or for unknown ones."""
        namespace = meta.namespace(binding.obj)
        with suppress_status(HTTPStatus.FORBIDDEN):
            live = await find(self.client, binding.resource, binding.metadata["name"], namespace)
            if live is None:
                return []
            resource = ROLES if live["roleRef"]["kind"] == ROLES.kind else CLUSTERROLES
            role = await find(self.client, resource, live["roleRef"]["name"], namespace if resource.namespaced else "")
            return [group for rule in (role or {}).get("rules") or () for group in rule.get("apiGroups") or ()]
        return ["*"]

    async def _give_back(self, kept_uids: Collection[str]) -> None:
        """Stop borrowing the cluster-wide objects other than ``kept_uids``."""
        borrowed, _ = await self._list_all("", self.owner.borrower_label, namespaced=False)
        for one in borrowed:
            if one.metadata["uid"] not in kept_uids:
                with suppress_status(HTTPStatus.NOT_FOUND):
                    await give_back(self.client, one.resource, one.obj, self.owner.borrower_label)

    async def _wait_for(self, deleted: Sequence[Found]) -> None:
        """Report each object once it is gone. Raise if one stays, so that what may have to finalize it stays too."""
        problems = list(filter(None, await asyncio.gather(*map(self._wait_for_one, deleted))))
        if problems:
            remedy = (
                "the rest is left in place: mend what has to finalize that, or remove the finalizers, and try again"
            )
            raise DevError("\n".join([*problems, remedy]))

    async def _wait_for_one(self, one: Found) -> str:
        try:
            await wait_until_gone(self.client, one.resource, one.obj)
        except SextantError as error:
            listed = await self._list(one.resource, meta.namespace(one.obj), self._selector)  # a user may lack `get`
            if listed is None or any(other.metadata["uid"] == one.metadata["uid"] for other in listed):
                return f"{one.name} is not deleted: {one_sentence(error)}"
        self._deleted.append(one.name)
        self.report(f"deleted {one.name}")
        return ""

    async def _stop(self, one: Found) -> None:
        try:
            if await hibernate(self.client, *one):
                outcome = "is not deleted: its operator is asked to stop it until the next deployment"
            else:
                outcome = f"keeps running: the annotation {STOP_WITH} can name its operator's switch"
        except (StatusError, DevError) as error:
            outcome = f"keeps running: {one_sentence(error)}"
        logger.warning("%s %s", one.name, outcome)

    async def _why_it_stays(self, one: Found, *, volumes: bool) -> str:
        name = one.metadata["name"]
        if HOME_LABEL not in meta.labels(one.obj):
            return "it may be older than the project"
        if cause := _HAS_KEEP_POLICY.cause if one.has_keep_policy else self._use_by_others(one):
            return cause
        if one.resource.kind == NAMESPACES.kind:
            found, unlisted = await self._list_all(name, "", namespaced=True)
            lasting = [other.name for other in found if await self._lasts(other)]
            if lasting:
                return f"it holds {lasting[0]}"
            return f"it may hold a {unlisted[0]}" if unlisted else ""
        obj = await self.client.get(one.resource, name)
        if one.resource.kind == PERSISTENTVOLUMES.kind:
            return "" if volumes and not await self._is_claimed(obj) else HOLDS_DATA
        served = (resource.type for resource in (await self.discovery.mapper()).preferred())
        defined = next((kind for kind in served if f"{kind.plural}.{kind.group}" == name), None)
        is_unused = defined is not None and await self._list(defined, "", "") == []
        return "" if is_unused else f"objects of the kind {obj['spec']['names']['kind']} may depend on it"

    def _use_by_others(self, one: Found) -> str:
        """Say which other project has borrowed an object, or return ""."""
        others = borrowers(one.obj, except_of=self.owner.borrower_label)
        return f"the project {others[0]} uses it" if others else ""

    async def _lasts(self, one: Found) -> bool:
        """Whether an object would outlast the project in its namespace, and is none of Kubernetes' own."""
        if one.is_claim:
            return True
        if owners := meta.owner_references(one.obj):
            return any([await self._is_lasting_cluster_wide(owner) for owner in owners])
        return one.resource.kind != "Endpoints" and one.name not in _IN_EVERY_NAMESPACE

    async def _is_lasting_cluster_wide(self, owner: JSONObject) -> bool:
        """Whether an owner reference may lead to a cluster-wide object that is not being deleted."""
        try:
            resource = (await self.discovery.resource_of(owner)).type
        except UnknownResourceError:
            return True
        if resource.namespaced:  # it is gone, or is judged as one of the namespace's objects
            return False
        with suppress_status(HTTPStatus.FORBIDDEN):
            live = await find(self.client, resource, owner["name"])
            return live is not None and meta.uid(live) == owner["uid"] and not meta.deletion_timestamp(live)
        return True

    async def _is_claimed(self, volume: JSONObject) -> bool:
        claims = (await self.client.list(PERSISTENTVOLUMECLAIMS))["items"] or ()
        return any(claim["spec"].get("volumeName") == meta.name(volume) for claim in claims)

    async def _list_all(self, namespace: str, selector: str, *, namespaced: bool) -> tuple[list[Found], list[str]]:
        """Return the objects of all kinds of one scope, and the kinds that cannot be listed."""
        resources = [
            resource.type
            for resource in (await self.discovery.mapper()).preferred()
            if resource.type.namespaced == namespaced
            and {"list", "delete"} <= resource.verbs
            and resource.type.kind != "Event"
        ]

        async def list_kind(resource: ResourceType) -> list[Found] | None:
            listed = await self._list(resource, namespace, selector)
            if listed is None and namespaced and not namespace:
                return await self._list(resource, self.owner.namespace, selector)
            return listed

        lists = await asyncio.gather(*map(list_kind, resources))
        unlisted = [resource.kind for resource, listed in zip(resources, lists, strict=True) if listed is None]
        return [one for listed in lists for one in listed or ()], unlisted

    async def _list(self, resource: ResourceType, namespace: str, selector: str) -> list[Found] | None:
        """List the objects of one kind; None if that is forbidden or its aggregated API is unavailable."""
        with suppress_status(HTTPStatus.FORBIDDEN, HTTPStatus.SERVICE_UNAVAILABLE):
            selection = Selection(labels=selector, metadata_only=True)
            listed = await self.client.list(resource, namespace, selection=selection)
            return [Found(resource, item["metadata"]) for item in listed["items"] or ()]
        return None


def _is_applied(metadata: JSONObject) -> bool:
    """Whether ``dev`` has applied an object. A controller may copy the project's label to what it makes."""
    managers = {entry.get("manager") for entry in metadata.get("managedFields") or ()}
    return FIELD_MANAGER in managers and not metadata.get("ownerReferences")


def _goes_with_project(one: Found) -> bool:
    """Whether an object goes when its project is deleted without volumes, as all do that show no sign of data."""
    if not may_hold_data(one.resource):
        return True
    is_storage = one.resource.group in _SNAPSHOT_GROUPS or STOP_WITH in meta.annotations(one.obj)
    return one.resource.namespaced and not is_storage


def _is_stopped_instead(one: Found, reason: Reason) -> bool:
    """Whether an object that stays for its data may be a running database: it has a claim, or names its switch."""
    return reason.cause == OWNS_CLAIM or (reason.cause == MAY_HOLD_DATA and STOP_WITH in meta.annotations(one.obj))


def _turn(one: Found) -> int:
    """Return an object's rank in the order of deletion.

    Custom objects go first, then the hooks that would outlast their server, then the rest, and last the claims.
    """
    if one.resource.group in REQUEST_HOOK_GROUPS:
        return 1
    if one.is_custom:
        return 0
    return 3 if one.is_claim else 2
