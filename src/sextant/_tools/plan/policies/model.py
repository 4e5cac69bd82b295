"""Requests, rules and engines: what Kyverno and Gatekeeper have in common."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import ResourceType
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.plan.model import Snapshot

CREATE = "CREATE"
UPDATE = "UPDATE"
DELETE = "DELETE"


class UndecidedError(SextantError):
    """A rule's verdict is not known. The message says why, as a clause such as "it depends on who writes"."""


class UnknownLabelsError(UndecidedError):
    def __init__(self, namespace: str) -> None:
        super().__init__(unknown_labels(namespace))


def unknown_labels(namespace: str) -> str:
    return f"it depends on the labels of namespace {namespace}, which the base commit does not declare"


@dataclass(frozen=True, slots=True, eq=False)
class Request:
    """An admission request. ``subject`` is what the report names: the object itself, or the workload of a pod."""

    resource: ResourceType
    new: JSONObject | None
    old: JSONObject | None
    subject: ObjectRef
    other_versions: tuple[str, ...] = ()
    """The other API versions in which the cluster serves the resource."""
    origin: Request | None = None
    """For a pod or a claim, the change's write of its workload."""
    may_be_mutated: bool = False
    """If set, the object's labels and annotations are unknown, and selecting by them is undecided."""

    @property
    def lineage(self) -> list[Request]:
        """The requests in which a mutation could change this one's object."""
        return [self, self.origin] if self.origin else [self]

    @property
    def operation(self) -> str:
        if self.new is None:
            return DELETE
        return UPDATE if self.old else CREATE

    @property
    def latest(self) -> JSONObject:
        return self.new or self.old or {}

    @property
    def versions(self) -> list[JSONObject]:
        """The new and the old object, as far as they exist."""
        return [obj for obj in (self.new, self.old) if obj]

    @property
    def name(self) -> str:
        return meta.name(self.latest)

    @property
    def namespace(self) -> str:
        return meta.namespace(self.latest)

    @property
    def is_namespace(self) -> bool:
        return self.resource.group_resource == "namespaces"

    @property
    def scope(self) -> str:
        """The namespace by which policies select the object. For a Namespace, that is its own name."""
        return self.name if self.is_namespace else self.namespace

    def require_labels(self, selector: JSONObject | None) -> None:
        """Raise UndecidedError if a selector of labels or annotations asks for something that a mutation may change."""
        if self.may_be_mutated and any((selector or {}).values()):
            raise UndecidedError("a mutation may change its labels or annotations")

    def attributes(self) -> JSONObject:
        """Return the known fields of Kubernetes' AdmissionRequest, without the objects."""
        api = {"group": self.resource.group, "version": self.resource.version}
        kind = api | {"kind": self.resource.kind}
        resource = api | {"resource": self.resource.plural}
        return {
            "kind": kind,
            "requestKind": kind,
            "resource": resource,
            "requestResource": resource,
            "name": self.name,
            "namespace": self.namespace,
            "operation": self.operation,
            "dryRun": False,
        }


class Inventory:
    """The objects of the source cluster. ``written`` replaces some of them; None stands for a deleted one."""

    def __init__(self, source: Snapshot, written: dict[ObjectRef, JSONObject | None]) -> None:
        self._source = source
        objects: dict[ObjectRef, JSONObject | None] = {}
        for resource, found in source.objects.items():
            if resource.kind != "Pod":  # the most numerous, and no policy's input
                objects |= {ObjectRef.of(obj): obj for obj in found}
        self._objects = {ref: obj for ref, obj in (objects | written).items() if obj}
        self._by_group = group((ref.group, obj) for ref, obj in self._objects.items())

    def all(self, api_group: str, *kinds: str) -> list[JSONObject]:
        """Return the objects of these kinds, or without kinds those of the whole group."""
        return [obj for obj in self._by_group.get(api_group, ()) if not kinds or obj["kind"] in kinds]

    def find(self, ref: ObjectRef) -> JSONObject | None:
        return self._objects.get(ref)

    def is_undeclared(self, namespace: str) -> bool:
        """Whether a namespace may have more labels than its object shows."""
        return namespace in self._source.undeclared

    def namespace(self, name: str, *, may_be_partial: bool = False) -> JSONObject:
        if self.is_undeclared(name) and not may_be_partial:
            raise UnknownLabelsError(name)
        if found := self.find(ObjectRef("Namespace", "", name)):
            return found
        raise UndecidedError(f"the namespace {name} could not be read")

    def webhooks(self) -> Iterator[JSONObject]:
        for configuration in self.all("admissionregistration.k8s.io", "ValidatingWebhookConfiguration"):
            yield from configuration.get("webhooks") or ()

    def has_gap_in(self, namespace: str) -> bool:
        """Whether a part of this namespace is unknown, such as a release that could not be rendered."""
        return any(gap.namespace == namespace for gap in self._source.gaps)

    def has_gap(self, api_group: str, plurals: Collection[str] = ()) -> bool:
        """Whether some objects of these resources, or of the whole group, could not be read."""
        for gap in self._source.gaps:
            plural, _, its_group = gap.resource.partition(".")
            if its_group == api_group and (not plurals or plural in ("*", *plurals)):
                return True
        return False


class Rule(ABC):
    """A part of an enforcing policy that judges requests by itself. Each method may raise UndecidedError."""

    def __init__(self, policy: JSONObject) -> None:
        self.policy = policy
        self.ref = ObjectRef.of(policy)

    @property
    def definition(self) -> list[JSONObject]:
        """The objects that make up the rule."""
        return [self.policy]

    @abstractmethod
    def matches(self, request: Request) -> bool:
        """Whether the engine applies the rule to the request, and enforces it."""

    @abstractmethod
    def violation(self, request: Request) -> str | None:
        """Return the policy's message, or None if a matching request complies."""

    @abstractmethod
    def confirm(self, request: Request) -> bool:
        """Whether a violation really leads to a refusal, given exceptions and the engine's settings."""


class Mutator(ABC):
    """A policy that changes objects before any rule of either engine judges them. It is never applied here."""

    def __init__(self, policy: JSONObject) -> None:
        self.policy = policy

    @abstractmethod
    def matches(self, request: Request) -> bool:
        """Whether it selects the request, with its conditions taken to hold. May raise UndecidedError."""


def all_hold(conditions: Iterable[Callable[[], bool]]) -> bool:
    """Whether all conditions are true. One that is false outweighs one that is undecided."""
    doubts = []
    for condition in conditions:
        try:
            if not condition():
                return False
        except UndecidedError as doubt:
            doubts.append(doubt)
    if doubts:
        raise doubts[0]
    return True


def require_known(part: JSONObject, fields: str) -> None:
    """Raise UndecidedError if a part of a policy sets any field but these, which are separated by spaces."""
    unknown = [name for name, value in part.items() if name not in fields.split() and _is_set(value)]
    if unknown:
        raise UndecidedError(f"its field {min(unknown)} is not implemented")


def malformed(error: Exception) -> str:
    """Return the reason for no verdict on a policy that could not be read."""
    return f"it is malformed ({error!r})"


def _is_set(value: Any) -> bool:
    return value not in (None, "", [], {})


def spec_of(obj: JSONObject) -> JSONObject:
    spec = obj.get("spec")
    return spec if isinstance(spec, dict) else {}
