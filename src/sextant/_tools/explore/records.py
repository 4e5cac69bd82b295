"""What a run records: the writes of the controller and the scenario, objects' lifetimes, and the end state."""

from dataclasses import dataclass, field
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.explore.faults import WriteKey


class ObjectId(NamedTuple):
    group: str
    kind: str
    namespace: str
    name: str

    @classmethod
    def of(cls, obj: JSONObject) -> ObjectId:
        metadata = obj["metadata"]
        return cls(obj["apiVersion"].rpartition("/")[0], obj["kind"], metadata.get("namespace", ""), metadata["name"])

    @property
    def qualified_name(self) -> str:
        return f"{self.namespace}/{self.name}".lstrip("/")

    def __str__(self) -> str:
        return f"{self.kind} {self.qualified_name}"


class Access(NamedTuple):
    """A permission that a request needs. A ``resource`` that starts with a slash is a non-resource URL."""

    group: str
    resource: str
    verb: str


@dataclass(frozen=True, slots=True)
class Write:
    """A write of the controller that changed something. ``is_conditional``: it carried a resourceVersion."""

    step: int
    by_name: WriteKey
    by_order: WriteKey
    is_conditional: bool = False
    request: str = field(default="", compare=False)
    uid: str = field(default="", compare=False)
    is_creation: bool = field(default=False, compare=False)
    is_after_fault: bool = field(default=False, compare=False)


@dataclass(slots=True)
class Step:
    """A write of the scenario. ``idle_seconds`` is how long everything slept or waited before the next one."""

    verb: str
    target: str
    idle_seconds: float = 0.0


@dataclass(slots=True)
class Lifetime:
    """The steps in which one incarnation of an object was created, and in which its deletion began."""

    id: ObjectId
    created: int
    deleted: int | None = None
    generate_name: str = ""
    is_replaceable: bool = False
    """A built-in workload controller owns it, and replaces it as a matter of course."""


@dataclass(slots=True)
class Record:
    """The record of one run. ``lifetimes`` is keyed by UID. Failures are sentences, empty if there was none."""

    steps: list[Step] = field(default_factory=lambda: [Step("start", "the controller")])
    writes: list[Write] = field(default_factory=list)
    lifetimes: dict[str, Lifetime] = field(default_factory=dict)
    objects: list[JSONObject] = field(default_factory=list)
    accesses: set[Access] = field(default_factory=set)
    accepts_stale_reads: bool = False
    has_fired: bool = False
    blocked_step: int | None = None
    """The step in which the scenario insisted on the state that the controller was to miss."""
    scenario_failure: str = ""
    recovered_late: bool = False
    """The state still changed after the scenario had given up."""
    unsettled: str = ""
    error: str = ""
    has_port_conflict: bool = False
    controller_output: str = ""
    scenario_output: str = ""
    warnings: list[str] = field(default_factory=list)
    """The rights that local programs lacked, and what their pods did not get."""
