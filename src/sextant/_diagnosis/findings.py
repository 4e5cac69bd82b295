"""The results of a diagnosis. All are frozen dataclasses that ``orjson.dumps`` encodes as they are."""

from dataclasses import dataclass, field
from typing import Literal

from sextant.foundation.jsonio import JSONObject

Severity = Literal["error", "warning", "info"]
Source = Literal["spec", "status", "event", "log", "connection", "alert", "span", "change", "metric"]
CORE_KINDS = frozenset({"ConfigMap", "Namespace", "Node", "Pod", "Secret", "Service", "ServiceAccount"})
"""The kinds of the core group whose names other groups use too."""


@dataclass(frozen=True, slots=True, order=True)
class ObjectRef:
    """Identifies an object. ``namespace`` is empty for cluster-scoped kinds.

    An empty ``group`` is the core group for ``CORE_KINDS``. For other kinds it is unknown, and equals any.
    So equality is not transitive where two groups have a kind of one name: give the group if you know it.
    """

    kind: str
    namespace: str
    name: str
    group: str = field(default="", compare=False)

    @classmethod
    def of(cls, obj: JSONObject) -> "ObjectRef":
        metadata = obj["metadata"]
        group = obj.get("apiVersion", "").rpartition("/")[0]
        return cls(obj["kind"], metadata.get("namespace", ""), metadata["name"], group)

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, ObjectRef)
            and (self.kind, self.namespace, self.name) == (other.kind, other.namespace, other.name)
            and (self.group == other.group or (self.kind not in CORE_KINDS and "" in (self.group, other.group)))
        )

    def __hash__(self) -> int:
        return hash((self.kind, self.namespace, self.name))

    def __str__(self) -> str:
        return f"{self.kind.lower()}/{self.name}"


@dataclass(frozen=True, slots=True)
class Evidence:
    """One observation that supports a finding. ``text`` is untrusted and may have several lines.

    A log excerpt has its pod in ``object``, with ``container`` and ``previous``; a span has ``trace_id``.
    """

    source: Source
    text: str
    object: ObjectRef | None = None
    container: str = ""
    previous: bool = False
    trace_id: str = ""


@dataclass(frozen=True, slots=True)
class Finding:
    """One cause of failure: the object at fault, what is wrong with it, and what to do next.

    A rule sets ``affected`` to the objects that fail directly, usually pods, and ``depends_on`` to the objects whose
    failure would explain this one. The engine sets ``rule``, extends ``affected`` to owners, Services and routes, and
    sets ``caused_by`` to the object of the root cause if this finding is a symptom.

    The severity ``info`` marks a state that is often intended, such as no replicas. The engine reports it, as a
    warning, only if it explains another finding or concerns the object that was asked about.

    ``since`` is the Unix time at which the trouble began, if the rule has seen its beginning.
    """

    object: ObjectRef
    cause: str
    next_step: str
    evidence: tuple[Evidence, ...] = ()
    affected: tuple[ObjectRef, ...] = ()
    severity: Severity = "error"
    rule: str = ""
    depends_on: tuple[ObjectRef, ...] = ()
    caused_by: ObjectRef | None = None
    since: float | None = None
