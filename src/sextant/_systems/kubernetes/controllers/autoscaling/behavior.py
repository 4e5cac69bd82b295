"""HorizontalPodAutoscaler scaling behavior: stabilization windows, rate policies and replica bounds."""

import math
from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._systems.kubernetes.controllers.autoscaling.replicas import Tolerance

DOWNSCALE_WINDOW_SECONDS = 300
LONGEST_PERIOD_SECONDS = 1800


class ScaleHistory:
    """An autoscaler's recent recommendations and scale events. The initial size counts as a recommendation."""

    def __init__(self, uid: str, replicas: int, now: float) -> None:
        self.uid = uid
        self._recommendations = [(now, replicas)]
        self._changes: list[tuple[float, int]] = []

    def changed(self, by: int, now: float) -> None:
        self._changes = [*_within(self._changes, LONGEST_PERIOD_SECONDS, now), (now, by)]

    def stabilized(self, spec: JSONMapping, current: int, wanted: int, now: float) -> tuple[int, str]:
        """Apply the stabilization windows to the recommended replica count ``wanted``, and record that recommendation.

        Returns the stabilized count and the reason for the ``AbleToScale`` condition. ``spec`` is the autoscaler's
        spec, and ``current`` the target's replica count.
        """
        up = _rules(spec, "scaleUp").get("stabilizationWindowSeconds", 0)
        down = _rules(spec, "scaleDown").get("stabilizationWindowSeconds", DOWNSCALE_WINDOW_SECONDS)
        lowest = min([wanted, *(count for _, count in _within(self._recommendations, up, now))])
        highest = max([wanted, *(count for _, count in _within(self._recommendations, down, now))])
        self._recommendations = [*_within(self._recommendations, max(up, down), now), (now, wanted)]
        stable = min(max(current, lowest), highest) if spec.get("behavior") else highest
        if stable == wanted:
            return stable, "ReadyForNewScale"
        return stable, "ScaleUpStabilized" if stable < wanted else "ScaleDownStabilized"

    def limited(self, spec: JSONMapping, current: int, wanted: int, now: float) -> tuple[int, str]:
        """Limit the replica count ``wanted`` by ``minReplicas``, ``maxReplicas`` and the scaling rate policies.

        Returns the allowed count and the reason for the ``ScalingLimited`` condition. ``current`` is the target's
        replica count.
        """
        minimum, maximum = spec.get("minReplicas", 1), spec["maxReplicas"]
        floor, ceiling = 0, max(2 * current, 4)
        if spec.get("behavior"):
            floor = current - self._step(_rules(spec, "scaleDown"), current, -1, now)
            ceiling = current + self._step(_rules(spec, "scaleUp"), current, 1, now)
        if wanted < max(minimum, floor):
            return (floor, "ScaleDownLimit") if floor > minimum else (minimum, "TooFewReplicas")
        if wanted > min(maximum, ceiling):
            return (max(ceiling, minimum), "ScaleUpLimit") if ceiling < maximum else (maximum, "TooManyReplicas")
        return wanted, "DesiredWithinRange"

    def _step(self, rules: JSONMapping, current: int, sign: int, now: float) -> int:
        """Return how many replicas the rate policies in ``rules`` still allow to add (``sign`` 1) or remove (-1)."""
        if rules["selectPolicy"] == "Disabled":
            return 0
        steps: list[int] = []
        for policy in rules["policies"]:
            start = current - sum(by for _, by in _within(self._changes, policy["periodSeconds"], now))
            limit = (
                start + sign * policy["value"]
                if policy["type"] == "Pods"
                else start * (1 + sign * policy["value"] / 100)
            )
            steps.append(max(math.ceil(sign * limit) - sign * current, 0))
        return min(steps) if rules["selectPolicy"] == "Min" else max(steps)


def tolerance_of(spec: JSONMapping) -> Tolerance:
    return Tolerance(
        *(Quantity.parse(_rules(spec, way).get("tolerance", "0.1")).as_float() for way in ("scaleDown", "scaleUp"))
    )


def _rules(spec: JSONMapping, direction: str) -> JSONMapping:
    return (spec.get("behavior") or {}).get(direction) or {}


def _within(entries: Iterable[tuple[float, int]], seconds: float, now: float) -> list[tuple[float, int]]:
    return [entry for entry in entries if entry[0] > now - seconds]
