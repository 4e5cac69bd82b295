"""Tells a project's objects from other people's, which are changed only once the user has let it adopt them.

An object is the project's if it has the project's label and, outside the project's namespace, the label that names that
namespace. Somebody else's volume claim that the project means to share is *borrowed*: it is used as it is, and never
deleted with the project. So is a cluster-wide object that already says what the project's manifest says.
"""

import copy
import enum
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from http import HTTPStatus

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import NAMESPACES, PERSISTENTVOLUMECLAIMS, ResourceType
from sextant._shared.kube.client.rest import RestClient, WriteOptions
from sextant._shared.kube.kinds.docker_annotations import TWIN_OF, annotation
from sextant._shared.kube.kinds.projects import EXTERNAL_ANNOTATION
from sextant._tools.project.deploying.borrowing import BORROWERS_MANAGER, borrower_label
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.workloads import HOME_LABEL, PROJECT_LABEL, describe
from sextant._tools.project.trust.approval import Trust

FIELD_MANAGER = "sextant-dev"


class Standing(enum.Enum):
    """What a project may do with an object of the cluster that has the name of one of its own."""

    OWN = enum.auto()
    BORROWED = enum.auto()
    FOREIGN = enum.auto()


@dataclass(frozen=True, slots=True)
class Owner:
    """A project, by its name and its own namespace."""

    name: str
    namespace: str

    @property
    def labels(self) -> dict[str, str]:
        """The labels of its objects outside its namespace."""
        return {PROJECT_LABEL: self.name, HOME_LABEL: self.namespace}

    @property
    def borrower_label(self) -> str:
        """The key of its label on the cluster-wide objects that it uses, and that are another project's."""
        return borrower_label(self.name, self.namespace)

    async def ensure_namespace(self, client: RestClient, name: str) -> None:
        """Create a namespace as the project's own, unless it exists."""
        if await find(client, NAMESPACES, name):
            return
        namespace = {"metadata": {"name": name, "labels": self.labels}}
        with suppress_status(HTTPStatus.CONFLICT):  # another client has created it meanwhile
            await client.create(NAMESPACES, namespace, options=WriteOptions(field_manager=FIELD_MANAGER))

    def has(self, obj: JSONObject) -> bool:
        """Whether an object has the project's labels. A cluster-wide one of 0.5.0 names no namespace."""
        labels = meta.labels(obj)
        home = labels.get(HOME_LABEL, meta.namespace(obj) or self.namespace)
        return labels.get(PROJECT_LABEL) == self.name and home == self.namespace


class Ownership:
    """Decides which of the cluster's objects one project may change."""

    def __init__(self, client: RestClient, discovery: Discovery, owner: Owner, trust: Trust) -> None:
        self._client = client
        self._discovery = discovery
        self._owner = owner
        self._trust = trust
        self._checked: set[tuple[str, str, str]] = set()
        self._adopted: set[str] = set()
        self.shared_claims: Collection[str] = ()
        """The names of the claims that the project's Compose file shares with others."""

    async def require(self, objects: Sequence[JSONObject]) -> None:
        """Ask the user about the objects that would replace other people's, before any is applied.

        Raises:
            DevError: one of them may not be adopted.

        """
        unchecked = [obj for obj in objects if _key(obj) not in self._checked]
        foreign = [live for obj in unchecked if (live := await self._find_foreign(obj))]
        if foreign and not self._trust.adopts:
            question = f"{_existing(foreign)}. Adopt, overwrite and later delete with {self._owner.name}?"
            if not (self._trust.confirm and await self._trust.confirm(question)):
                raise self._trust.refusal(_refusal("nothing is applied", foreign))
        self._adopted.update(map(meta.uid, foreign))
        self._checked.update(map(_key, unchecked))

    async def admit(self, resource: ResourceType, obj: JSONObject, live: JSONObject) -> Standing:
        """Return the standing of ``live``, which ``obj`` is to replace. Raise if it is foreign and not adopted."""
        standing = await self._standing(resource, obj, live)
        if standing is Standing.FOREIGN and not (self._trust.adopts or meta.uid(live) in self._adopted):
            raise DevError(_refusal(f"{describe(obj)} is not applied", [live]))
        return standing

    async def _find_foreign(self, obj: JSONObject) -> JSONObject | None:
        try:
            resource = (await self._discovery.mapper()).for_kind(obj["apiVersion"], obj["kind"]).type
        except UnknownResourceError:  # its definition comes with it, or it will be refused
            return None
        namespace = (meta.namespace(obj) or self._owner.namespace) if resource.namespaced else ""
        live = await find(self._client, resource, meta.name(obj), namespace)
        if live is None or meta.uid(live) in self._adopted:
            return None
        return live if await self._standing(resource, obj, live) is Standing.FOREIGN else None

    async def _standing(self, resource: ResourceType, obj: JSONObject, live: JSONObject) -> Standing:
        if self._owner.has(live):
            return Standing.OWN
        if resource.kind == PERSISTENTVOLUMECLAIMS.kind:
            return Standing.BORROWED if self._is_shared(obj, live) else Standing.FOREIGN
        if not resource.namespaced:
            return Standing.FOREIGN if await self._would_change(resource, obj, live) else Standing.BORROWED
        if other := meta.labels(live).get(PROJECT_LABEL):
            home = meta.labels(live).get(HOME_LABEL, meta.namespace(live))
            raise DevError(
                f"{describe(obj)} in the namespace {meta.namespace(live)} belongs to the project {other}: choose "
                f"another namespace with -n, or remove that project with 'dev --delete --name {other} -n {home}'"
            )
        return Standing.FOREIGN

    def _is_shared(self, claim: JSONObject, live: JSONObject) -> bool:
        """Whether a claim is meant to be shared: it is external, declared as shared, or an approved twin."""
        is_external = annotation(claim, EXTERNAL_ANNOTATION) == "true"
        return is_external or meta.name(claim) in self.shared_claims or TWIN_OF in meta.labels(live)

    async def _would_change(self, resource: ResourceType, obj: JSONObject, live: JSONObject) -> bool:
        """Whether applying a cluster-wide object would change the live one."""
        wanted = copy.deepcopy(obj)
        labels = {key: value for key, value in meta.labels(obj).items() if key not in self._owner.labels}
        wanted["metadata"] = {"name": meta.name(obj), "labels": labels, "annotations": meta.annotations(obj)}
        if _content(wanted).items() <= _content(live).items():  # this takes no right to write it
            return False
        try:
            result = await self._client.apply(
                resource, wanted, field_manager=f"{FIELD_MANAGER}-trial", force=True, dry_run=True
            )
        except StatusError:  # applying it reports that
            return True
        return _content(result) != _content(live)


def is_made_by_dev(obj: JSONObject) -> bool:
    """Whether ``dev`` created or adopted a cluster-wide object that has a project's label.

    Sextant up to 0.5.0 also put that label on other people's objects. Such an object has further field managers.
    """
    entries = obj["metadata"].get("managedFields") or ()
    managers = {entry.get("manager") for entry in entries if not entry.get("subresource")}
    return HOME_LABEL in meta.labels(obj) or managers - {BORROWERS_MANAGER} == {FIELD_MANAGER}


def _key(obj: JSONObject) -> tuple[str, str, str]:
    return obj["apiVersion"], meta.namespace(obj), describe(obj)


def _content(obj: JSONObject) -> JSONObject:
    """Return what a manifest can set, with a key for each label and annotation."""
    fields = {key: value for key, value in obj.items() if key not in ("metadata", "status")}
    labels = {f"label {key}": value for key, value in meta.labels(obj).items()}
    return fields | labels | {f"annotation {key}": value for key, value in meta.annotations(obj).items()}


def _existing(objects: Sequence[JSONObject]) -> str:
    names = (describe(obj) + (f" in {meta.namespace(obj)}" if meta.namespace(obj) else "") for obj in objects)
    return f"Somebody else has made {', '.join(dict.fromkeys(names))}"


def _refusal(outcome: str, objects: Sequence[JSONObject]) -> str:
    refusal = (
        f"{outcome}. {_existing(objects)}: change the names, or run 'dev --adopt' to overwrite what exists "
        "and to delete it with the project"
    )
    if any(obj["kind"] == PERSISTENTVOLUMECLAIMS.kind for obj in objects):
        refusal += f""". To share a volume, annotate its claim with '{EXTERNAL_ANNOTATION}: "true"', or make it """
        refusal += "'external' in the Compose file"
    return refusal
