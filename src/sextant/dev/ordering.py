"""The order in which workloads start, by the conditions of Compose's ``depends_on``. No I/O."""

import enum
from collections.abc import Container, Mapping, Sequence

from sextant.api import _projects
from sextant.api._workloads.templates import pod_template
from sextant.api.docker_annotations import listed_names
from sextant.dev.errors import DevError
from sextant.dev.workloads import describe
from sextant.foundation.jsonio import JSONObject

DEPENDS_ON_ANNOTATION = _projects.DEPENDS_ON_ANNOTATION
"""A workload's annotation that names the workloads to wait for, as in ``db=service_healthy,cache=service_started``."""


class Stage(enum.IntEnum):
    """How far a workload has come. ``DONE`` is rolled out or, for a Job, complete."""

    APPLIED = 0
    STARTED = 1
    DONE = 2


_CONDITIONS = {
    "service_started": Stage.STARTED,
    "service_healthy": Stage.DONE,
    "service_completed_successfully": Stage.DONE,
}


class StartQueue:
    """Holds back each workload until those that it depends on have come far enough.

    ``independent`` are the other objects, which can be applied at once. Workloads are named as ``deployment/web``.
    ``optional`` are those that others depend on, but only with ``required: false``.
    """

    def __init__(self, objects: Sequence[JSONObject]) -> None:
        workloads = {_key(obj, obj["metadata"]["name"]): obj for obj in objects if pod_template(obj)}
        self.independent: list[JSONObject] = []
        self._waiting: list[tuple[JSONObject, dict[str, Stage]]] = []
        self._unknown: list[tuple[str, str]] = []
        for obj in objects:
            self._unknown += [(describe(obj), name) for name in _dependencies(obj) if _key(obj, name) not in workloads]
            stages = {
                describe(workloads[_key(obj, name)]): stage
                for name, stage in _dependencies(obj).items()
                if _key(obj, name) in workloads
            }
            if stages:
                self._waiting.append((obj, stages))
            else:
                self.independent.append(obj)
        self._refuse_cycles()
        needs = [(name, _is_optional(name, obj)) for obj, wanted in self._waiting for name in wanted]
        self.optional = {name for name, _ in needs} - {name for name, is_optional in needs if not is_optional}

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def warnings(self, among: Container[str]) -> list[str]:
        """Name the dependencies that are ignored, of the workloads in ``among``."""
        reason = "the project has no such workload in its namespace"
        return [
            f"{workload} does not wait for {name} ({DEPENDS_ON_ANNOTATION}): {reason}"
            for workload, name in self._unknown
            if workload in among
        ]

    def release(self, stages: Mapping[str, Stage]) -> list[JSONObject]:
        """Remove and return the workloads whose dependencies have reached the ``stages`` that they wait for."""
        due = [obj for obj, wanted in self._waiting if not _unmet(wanted, stages)]
        self._waiting = [(obj, wanted) for obj, wanted in self._waiting if _unmet(wanted, stages)]
        return due

    def give_up(self, name: str) -> None:
        """Let the workloads that do not require the failed workload ``name`` start without it."""
        for obj, wanted in self._waiting:
            if _is_optional(name, obj):
                wanted.pop(name, None)

    def blocked(self, stages: Mapping[str, Stage]) -> dict[str, list[str]]:
        """Map each workload that still waits to those that it waits for."""
        return {describe(obj): _unmet(wanted, stages) for obj, wanted in self._waiting}

    def _refuse_cycles(self) -> None:
        waiting = {describe(obj): wanted.keys() for obj, wanted in self._waiting}
        while free := [name for name, wanted in waiting.items() if wanted.isdisjoint(waiting)]:
            waiting = {name: wanted for name, wanted in waiting.items() if name not in free}
        if waiting:
            raise DevError(f"{', '.join(waiting)} cannot start, as their dependencies form a cycle")


def dependencies_of(obj: JSONObject) -> list[str]:
    """Return the names of the workloads that ``obj`` waits for."""
    return list(_dependencies(obj))


def _is_optional(name: str, dependent: JSONObject) -> bool:
    return name.partition("/")[2] in listed_names(dependent, _projects.OPTIONAL_ANNOTATION)


def _unmet(wanted: Mapping[str, Stage], stages: Mapping[str, Stage]) -> list[str]:
    return [name for name, stage in wanted.items() if stages.get(name, Stage.APPLIED) < stage]


def _key(obj: JSONObject, name: str) -> tuple[str, str]:
    return obj["metadata"].get("namespace", ""), name


def _dependencies(obj: JSONObject) -> dict[str, Stage]:
    text = (obj["metadata"].get("annotations") or {}).get(DEPENDS_ON_ANNOTATION) if pod_template(obj) else ""
    stages = {}
    for entry in filter(None, map(str.strip, str(text or "").split(","))):
        name, _, condition = entry.partition("=")
        if condition not in _CONDITIONS:
            conditions = ", ".join(_CONDITIONS)
            raise DevError(f"{describe(obj)}: {DEPENDS_ON_ANNOTATION} has {entry!r}, not NAME= and one of {conditions}")
        stages[name] = _CONDITIONS[condition]
    return stages
