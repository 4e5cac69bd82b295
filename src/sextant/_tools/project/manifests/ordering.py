"""The order in which workloads start, by the conditions of Compose's ``depends_on`` and by Helm's hooks. No I/O."""

import enum
from collections import deque
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds import projects
from sextant._shared.kube.kinds.docker_annotations import listed_names
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.chart_objects import is_hook_task
from sextant._tools.project.manifests.workloads import describe

DEPENDS_ON_ANNOTATION = projects.DEPENDS_ON_ANNOTATION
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


@dataclass(slots=True)
class _Chart:
    """The ``rest`` of a chart's objects, and the hook that they wait for."""

    rest: deque[JSONObject]
    wanted: dict[str, Stage] = field(default_factory=dict)

    def advance(self, stages: Mapping[str, Stage]) -> list[JSONObject]:
        """Remove and return the objects that are due: those up to the next hook that has to be waited for.

        None is due until the hook before them is done.
        """
        due = []
        while self.rest and not _unmet(self.wanted, stages):
            due.append(self.rest.popleft())
            if is_hook_task(due[-1]):
                self.wanted = {describe(due[-1]): Stage.DONE}
                break
        return due


class StartQueue:
    """Holds back each workload until those that it depends on have come far enough.

    ``independent`` are the other objects, which can be applied at once. Workloads are named as ``deployment/web``.
    ``optional`` are those that others depend on, but only with ``required: false``.
    In each sequence of ``charts``, a hook that is a Job or Pod holds back the objects after it.
    """

    def __init__(self, objects: Sequence[JSONObject], charts: Sequence[Sequence[JSONObject]] = ()) -> None:
        every = [*objects, *(obj for chart in charts for obj in chart)]
        self._workloads = {_key(obj, obj["metadata"]["name"]): obj for obj in every if pod_template(obj)}
        self._unknown = [
            (describe(obj), name)
            for obj in every
            for name in _dependencies(obj)
            if _key(obj, name) not in self._workloads
        ]
        self._charts = [_Chart(deque(chart)) for chart in charts]
        self._waiting = [(obj, self._wanted_by(obj)) for obj in objects]
        self.independent = self.release({})
        self._refuse_cycles()
        needs = [(name, _is_optional(name, obj)) for obj, wanted in self._waiting for name in wanted]
        self.optional = {name for name, _ in needs} - {name for name, is_optional in needs if not is_optional}

    def _wanted_by(self, obj: JSONObject) -> dict[str, Stage]:
        keys = {_key(obj, name): stage for name, stage in _dependencies(obj).items()}
        return {describe(self._workloads[key]): stage for key, stage in keys.items() if key in self._workloads}

    def __bool__(self) -> bool:
        return bool(self._waiting) or any(chart.rest for chart in self._charts)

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
        self._waiting += [(obj, self._wanted_by(obj)) for chart in self._charts for obj in chart.advance(stages)]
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
        held = [(obj, chart.wanted) for chart in self._charts for obj in chart.rest if pod_template(obj)]
        return {describe(obj): _unmet(wanted, stages) for obj, wanted in (*self._waiting, *held)}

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
    return name.partition("/")[2] in listed_names(dependent, projects.OPTIONAL_ANNOTATION)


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
