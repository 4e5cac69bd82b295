"""The replica calculator: desired replicas for a metric. Pure functions; all values are milli-units.

Upstream counterpart: podautoscaler/replica_calculator.go.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.kinds.podresources import pod_resources
from sextant._systems.kubernetes.controllers.pods import is_ready, is_terminating, phase, ready_condition

CPU_INITIALIZATION_SECONDS = 300.0
INITIAL_READINESS_SECONDS = 30.0


class MetricError(SextantError):
    """A replica count cannot be computed from a metric."""


class Reading(NamedTuple):
    value: int
    since: float = math.inf
    """The start of the measurement window, for a metric that is a rate."""


class Tolerance(NamedTuple):
    down: float = 0.1
    up: float = 0.1

    def covers(self, ratio: float) -> bool:
        return 1.0 - self.down <= ratio <= 1.0 + self.up


@dataclass(frozen=True, slots=True)
class ReplicaCalculator:
    """Computes replicas for a scale target. Each method also returns the metric's ``current`` value for the status."""

    replicas: int
    observed_replicas: int
    pods: Sequence[JSONObject]
    tolerance: Tolerance
    now: float

    def by_utilization(
        self, readings: Mapping[str, Reading], percent: int, resource: str, container: str = ""
    ) -> tuple[int, JSONObject]:
        values, missing, unready = self._grouped(readings, resource)
        requests = {pod["metadata"]["name"]: _request(pod, resource, container) for pod in self.pods}

        def utilization(used: Mapping[str, int]) -> int:
            if requested := sum(requests[name] for name in used):
                return sum(used.values()) * 100 // requested
            raise MetricError("no metrics returned matched known pods")

        busy = {name: requests[name] * max(100, percent) // 100 for name in missing}
        replicas = self._cautiously(lambda used: utilization(used) / percent, values, busy, unready)
        return replicas, {"averageUtilization": utilization(values), "averageValue": _text(_mean(values))}

    def by_average(self, readings: Mapping[str, Reading], target: int, resource: str = "") -> tuple[int, JSONObject]:
        values, missing, unready = self._grouped(readings, resource)
        replicas = self._cautiously(lambda used: _mean(used) / target, values, dict.fromkeys(missing, target), unready)
        return replicas, {"averageValue": _text(_mean(values))}

    def by_value(self, value: int, target: int) -> tuple[int, JSONObject]:
        ratio, current = value / target, {"value": _text(value)}
        if not self.replicas:
            return math.ceil(ratio), current
        if self.tolerance.covers(ratio):
            return self.replicas, current
        return math.ceil(ratio * sum(phase(pod) == "Running" and is_ready(pod) for pod in self._selected())), current

    def by_share(self, value: int, target: int) -> tuple[int, JSONObject]:
        """Compute the replica count for an AverageValue target; also return the metric's ``current`` status.

        ``value`` is the metric's total, and ``target`` the desired value per replica.
        """
        count = self.observed_replicas
        is_near = count and self.tolerance.covers(value / (target * count))
        return count if is_near else math.ceil(value / target), {"averageValue": _text(math.ceil(value / (count or 1)))}

    def _cautiously(
        self,
        ratio_of: Callable[[Mapping[str, int]], float],
        values: dict[str, int],
        busy: dict[str, int],
        unready: Sequence[str],
    ) -> int:
        """Recompute the replica count conservatively when some pods have no metrics or are ``unready``.

        ``ratio_of`` computes the ratio of usage to target from per-pod ``values``. ``busy`` maps the pods without
        metrics to the values assumed for them on scale-down. On scale-up, they and the unready pods count as zero
        usage.
        """
        ratio = ratio_of(values)
        assumed = busy if ratio <= 1 else dict.fromkeys((*busy, *unready), 0)
        damped = ratio_of(values | assumed)
        replicas = math.ceil(damped * (len(values) + len(assumed)))
        turns = (ratio - 1) * (damped - 1) <= 0 or (damped - 1) * (replicas - self.replicas) < 0
        return self.replicas if self.tolerance.covers(damped) or (assumed and turns) else replicas

    def _selected(self) -> Sequence[JSONObject]:
        if not self.pods:
            raise MetricError("no pods returned by selector while calculating replica count")
        return self.pods

    def _grouped(self, readings: Mapping[str, Reading], resource: str) -> tuple[dict[str, int], list[str], list[str]]:
        """Classify the scale target's pods by their metric ``readings``.

        Returns the usable values by pod name, the names of pods without metrics, and the names of pods still starting.
        """
        values, missing, unready = {}, [], []
        for pod in self._selected():
            name = pod["metadata"]["name"]
            if is_terminating(pod) or phase(pod) == "Failed":
                continue
            if phase(pod) == "Pending" or (
                resource == "cpu" and name in readings and self._is_warming_up(pod, readings[name])
            ):
                unready.append(name)
            elif name in readings:
                values[name] = readings[name].value
            else:
                missing.append(name)
        if not values:
            raise MetricError("did not receive metrics for targeted pods (pods might be unready)")
        return values, missing, unready

    def _is_warming_up(self, pod: JSONObject, reading: Reading) -> bool:
        condition, start = ready_condition(pod), pod["status"].get("startTime")
        if condition is None or not start:
            return True
        started, changed = parse_rfc3339(start), parse_rfc3339(condition.get("lastTransitionTime") or start)
        is_unready: bool = condition["status"] == "False"
        if self.now < started + CPU_INITIALIZATION_SECONDS:
            return is_unready or reading.since < changed
        return is_unready and changed < started + INITIAL_READINESS_SECONDS


def milli(quantity: str | float) -> int:
    return Quantity.parse(quantity).milli_value()


def _text(value: int) -> str:
    return str(Quantity.of_milli(value))


def _mean(values: Mapping[str, int]) -> int:
    return sum(values.values()) // len(values)


def _request(pod: JSONObject, resource: str, container: str) -> int:
    spec, name = pod["spec"], pod["metadata"]["name"]
    if not container and _requests(spec):
        if (total := pod_resources(spec, "requests").get(resource)) is None:
            raise MetricError(f"missing pod-level request for {resource} in Pod {name}")
        return total.milli_value()
    sidecars = (
        init_container
        for init_container in spec.get("initContainers", ())
        if init_container.get("restartPolicy") == "Always"
    )
    counted = [declared for declared in (*spec["containers"], *sidecars) if container in ("", declared["name"])]
    if not counted:
        raise MetricError(f"container {container} not found in Pod {name}")
    for counted_pod in counted:
        if resource not in _requests(counted_pod):
            raise MetricError(f"missing request for {resource} in container {counted_pod['name']} of Pod {name}")
    return sum(milli(_requests(pod)[resource]) for pod in counted)


def _requests(holder: JSONObject) -> JSONObject:
    return (holder.get("resources") or {}).get("requests") or {}
