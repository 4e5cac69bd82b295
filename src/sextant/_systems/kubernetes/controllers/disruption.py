"""The disruption controller: computes how many pods each PodDisruptionBudget allows to be evicted.

The eviction endpoint decrements this status. Upstream counterpart: ``pkg/controller/disruption``.
"""

from collections.abc import Iterable

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._shared.kube.apimachinery.meta import controller_of, generation, parse_rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.resources import DEPLOYMENTS, PODDISRUPTIONBUDGETS, PODS, REPLICASETS, STATEFULSETS
from sextant._systems.kubernetes.controllers import conditions
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.deployment.scaling import resolve
from sextant._systems.kubernetes.controllers.pods import Pods, is_ready, is_terminating
from sextant._systems.kubernetes.controllers.selectors import SelectorIndex

# A pod that was to be evicted and is still there after this time counts again.
DELETION_SECONDS = 120.0

_UNMANAGED = (
    "Pods selected by this PodDisruptionBudget were found to be unmanaged: they count only where "
    ".spec.minAvailable is a whole number"
)


class UnknownScaleError(SextantError):
    """The expected number of pods cannot be determined."""


class ScaleFinder:
    """Looks up the desired replica counts of pods' controllers."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._discovery = Discovery(context.client)
        self._stores = {
            resource.kind: context.informers.informer(resource).store
            for resource in (REPLICASETS, DEPLOYMENTS, STATEFULSETS)
        }

    async def expected(self, pods: Pods) -> int:
        """Return the expected pod count: the sum of the desired replicas of the pods' distinct controllers.

        Raises:
            UnknownScaleError: a controller's scale cannot be determined.

        """
        sizes: dict[str, int] = {}
        for reference, namespace in _controllers(pods):
            uid, size = await self._size(reference, namespace)
            sizes[uid] = size
        return sum(sizes.values())

    async def _size(self, reference: JSONObject, namespace: str) -> tuple[str, int]:
        owner = self._cached(reference, namespace)
        above = controller_of(owner) if owner and reference["kind"] == REPLICASETS.kind else None
        if above is not None and (deployment := self._cached(above, namespace)) is not None:
            owner = deployment
        if owner is None:
            owner = await self._scale(reference, namespace)
        replicas = owner["spec"].get("replicas")
        return owner["metadata"]["uid"], 1 if replicas is None else replicas

    def _cached(self, reference: JSONObject, namespace: str) -> JSONObject | None:
        store = self._stores.get(reference["kind"]) if reference["apiVersion"] == "apps/v1" else None
        found = store.get(f"{namespace}/{reference['name']}") if store is not None else None
        return found if found and found["metadata"]["uid"] == reference["uid"] else None

    async def _scale(self, reference: JSONObject, namespace: str) -> JSONObject:
        name = f"{reference['kind']} {namespace}/{reference['name']}"
        try:
            resource = await self._discovery.resource_of(reference)
            scale = await self._client.get(resource.type, reference["name"], namespace, subresource="scale")
        except (StatusError, UnknownResourceError) as exc:
            raise UnknownScaleError(f"{name} has no scale to read: {exc}") from exc
        scale.setdefault("spec", {}).setdefault("replicas", 0)
        return scale


def _controllers(pods: Pods) -> Iterable[tuple[JSONObject, str]]:
    """Yield each controller of the pods once, with its namespace."""
    found = {ref["uid"]: (ref, pod["metadata"]["namespace"]) for pod in pods if (ref := controller_of(pod))}
    return found.values()


class DisruptionController:
    """Keeps the status of each PodDisruptionBudget up to date."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._clock, self._recorder = context.client, context.clock, context.recorder
        budgets, pods = context.informers.informer(PODDISRUPTIONBUDGETS), context.informers.informer(PODS)
        self._budgets, self._pods = budgets.store, pods.lister
        self._scales = ScaleFinder(context)
        self.runner = Runner("disruption", self.sync, context.clock)
        self.runner.watch(budgets)
        self.runner.watch(pods, SelectorIndex(self._budgets).keys_selecting)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        budget = self._budgets.get(key)
        if budget is None:
            return None
        selector = selector_from_label_selector(budget["spec"].get("selector"))
        pods = self._pods.list(budget["metadata"]["namespace"], selector)
        self.runner.pace(key, len(pods))
        try:
            expected, wanted = await self._demand(budget, pods)
        except UnknownScaleError as exc:
            text = f"Failed to calculate the number of expected pods: {exc}"
            self._recorder.warning(budget, "CalculateExpectedPodCountFailed", text)
            await self._write(budget, failed(budget, str(exc), self._clock.now()))
            raise
        now = self._clock.now()
        status = counted(budget, pods, expected, wanted, now)
        await self._write(budget, status)
        waits = [parse_rfc3339(at) + DELETION_SECONDS - now for at in status["disruptedPods"].values()]
        return Result(after=max(min(waits), 1.0)) if waits else None

    async def _demand(self, budget: JSONObject, pods: Pods) -> tuple[int, int]:
        """Return a PodDisruptionBudget's ``expectedPods`` and ``desiredHealthy``, given the pods that it selects."""
        spec = budget["spec"]
        at_least = spec.get("minAvailable")
        if isinstance(at_least, int):
            return len(pods), at_least
        if any(controller_of(pod) is None for pod in pods):
            self._recorder.warning(budget, "UnmanagedPods", _UNMANAGED)
        expected = await self._scales.expected(pods)
        if at_least is not None:
            return expected, resolve(at_least, expected, round_up=True)
        missing = spec.get("maxUnavailable")
        return expected, 0 if missing is None else max(expected - resolve(missing, expected, round_up=True), 0)

    async def _write(self, budget: JSONObject, status: JSONObject) -> None:
        if status != {"disruptedPods": {}, **(budget.get("status") or {})}:
            await self._client.update_status(PODDISRUPTIONBUDGETS, {**budget, "status": status})


def counted(budget: JSONObject, pods: Pods, expected: int, wanted: int, now: float) -> JSONObject:
    """Compute a PodDisruptionBudget's status from the pods that it selects.

    ``expected`` is the status's ``expectedPods``, and ``wanted`` its ``desiredHealthy``.
    """
    old = budget.get("status") or {}
    disrupted = {
        name: at
        for pod in pods
        if not is_terminating(pod)
        and (at := (old.get("disruptedPods") or {}).get(name := pod["metadata"]["name"]))
        and parse_rfc3339(at) + DELETION_SECONDS > now
    }
    healthy = sum(
        is_ready(pod) and not is_terminating(pod) and pod["metadata"]["name"] not in disrupted for pod in pods
    )
    # A budget that matches nothing yet allows nothing: its first pods may come before the next count.
    allowed = max(healthy - wanted, 0) if expected > 0 else 0
    verdict = ("True", "SufficientPods") if allowed else ("False", "InsufficientPods")
    return {
        "currentHealthy": healthy,
        "desiredHealthy": wanted,
        "expectedPods": expected,
        "disruptionsAllowed": allowed,
        "disruptedPods": disrupted,
        "observedGeneration": generation(budget),
        "conditions": _judged(budget, *verdict, "", now),
    }


def failed(budget: JSONObject, message: str, now: float) -> JSONObject:
    """Return the fail-safe PodDisruptionBudget status after a failed sync, which allows no disruptions."""
    judged = _judged(budget, "False", "SyncFailed", message, now)
    return {**(budget.get("status") or {}), "disruptionsAllowed": 0, "conditions": judged}


def _judged(budget: JSONObject, status: str, reason: str, message: str, now: float) -> conditions.Conditions:
    new = conditions.make("DisruptionAllowed", status, reason, message, now)
    new["observedGeneration"] = generation(budget)
    return conditions.with_condition((budget.get("status") or {}).get("conditions"), new)
