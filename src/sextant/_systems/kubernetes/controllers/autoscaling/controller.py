"""The HorizontalPodAutoscaler controller: reads the target's scale and metrics, writes the scale and status."""

from sextant._shared.foundation.clock import polling
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import SelectorError, parse_selector
from sextant._shared.kube.apimachinery.meta import key_of, rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.indexer import split_key
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.resources import HORIZONTALPODAUTOSCALERS, PODS
from sextant._shared.kube.client.response_status import is_conflict
from sextant._systems.kubernetes.controllers import conditions
from sextant._systems.kubernetes.controllers.autoscaling.behavior import ScaleHistory, tolerance_of
from sextant._systems.kubernetes.controllers.autoscaling.replicas import MetricError, ReplicaCalculator
from sextant._systems.kubernetes.controllers.autoscaling.sources import MetricSources, Proposal, resource_of
from sextant._systems.kubernetes.controllers.autoscaling.targets import TargetSelectors
from sextant._systems.kubernetes.controllers.context import ControllerContext

PERIOD_SECONDS = 15.0

_MESSAGES = {
    "SucceededGetScale": "the HPA controller was able to get the target's current scale",
    "FailedGetScale": "the HPA controller was unable to get the target's current scale: {}",
    "SucceededRescale": "the HPA controller was able to update the target scale to {}",
    "FailedUpdateScale": "the HPA controller was unable to update the target scale: {}",
    "ReadyForNewScale": "recommended size matches current size",
    "ScaleUpStabilized": (
        "recent recommendations were lower than current one, applying the lowest recent recommendation"
    ),
    "ScaleDownStabilized": (
        "recent recommendations were higher than current one, applying the highest recent recommendation"
    ),
    "ScalingDisabled": "scaling is disabled since the replica count of the target is zero",
    "ValidMetricFound": "the HPA was able to successfully calculate a replica count from {}",
    "InvalidSelector": "the HPA target's scale has no usable selector: {}",
    "AmbiguousSelector": "the pods are controlled by multiple HPAs: {}",
    "DesiredWithinRange": "the desired count is within the acceptable range",
    "ScaleUpLimit": "the desired replica count is increasing faster than the maximum scale rate",
    "ScaleDownLimit": "the desired replica count is decreasing faster than the maximum scale rate",
    "TooManyReplicas": "the desired replica count is more than the maximum replica count",
    "TooFewReplicas": "the desired replica count is less than the minimum replica count",
    "ScaledToZero": "the HPA controller scaled the workload to zero",
    "NotScaledToZero": "the HPA controller did not scale the workload to zero",
}
_METRIC_FAILED = "the HPA was unable to compute the replica count: {}"


class _BlockedError(Exception):
    """Aborts an autoscaler's reconcile without scaling.

    The arguments are the type, reason and message of the status condition to set to False.
    """


class _Reconciliation:
    """The state of one reconcile of an autoscaler, including the resulting status."""

    def __init__(self, autoscaler: JSONObject, now: float) -> None:
        self.autoscaler, self.spec, self.now = autoscaler, autoscaler["spec"], now
        self.namespace, self.name = split_key(key_of(autoscaler))
        self.status: JSONObject = dict(autoscaler.get("status") or {})
        if generation := autoscaler["metadata"].get("generation"):
            self.status["observedGeneration"] = generation

    def note(self, kind: str, reason: str, detail: object = "", *, holds: bool = True) -> None:
        new = conditions.make(kind, str(holds), reason, _MESSAGES.get(reason, _METRIC_FAILED).format(detail), self.now)
        old = conditions.find(self.autoscaler.get("status", {}).get("conditions"), kind)
        if old and old["status"] == new["status"]:
            new["lastTransitionTime"] = old.get("lastTransitionTime")
        self.status["conditions"] = list(
            {condition["type"]: condition for condition in (*(self.status.get("conditions") or ()), new)}.values()
        )


class HorizontalAutoscaler:
    def __init__(self, context: ControllerContext) -> None:
        self._client, self._recorder, self._clock = context.client, context.recorder, context.clock
        self._discovery = Discovery(context.client)
        self._autoscalers, self._pods = (
            context.informers.informer(HORIZONTALPODAUTOSCALERS),
            context.informers.informer(PODS),
        )
        self._histories: dict[str, ScaleHistory] = {}
        self._selectors = TargetSelectors()
        name = "horizontalpodautoscaler"
        self.runner = Runner(name, self.sync, polling(context.clock), concurrency=context.concurrency(name))
        self.runner.watch(self._autoscalers, when=lambda old, new: not old or not new or old["spec"] != new["spec"])

    async def run(self) -> None:
        await self._pods.wait_synced()
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        autoscaler = self._autoscalers.store.get(key)
        if autoscaler is None:
            self._histories.pop(key, None)
            self._selectors.remove(key)
            return None
        reconciliation = _Reconciliation(autoscaler, self._clock.now())
        try:
            await self._scale(key, reconciliation)
        except _BlockedError as blocked:
            kind, reason, detail = blocked.args
            reconciliation.note(kind, reason, detail, holds=False)
            self._recorder.warning(autoscaler, reason, detail)
        if reconciliation.status != autoscaler.get("status"):
            # on the newest version: a conflict would lose ScaledToZero, and with it the way back from zero
            newest = await self._client.get(HORIZONTALPODAUTOSCALERS, reconciliation.name, reconciliation.namespace)
            if newest["metadata"]["uid"] == autoscaler["metadata"]["uid"]:
                written = await self._client.update_status(
                    HORIZONTALPODAUTOSCALERS, {**newest, "status": reconciliation.status}
                )
                await self._autoscalers.wait_for(written["metadata"]["resourceVersion"])
        return Result(after=PERIOD_SECONDS)

    async def _scale(self, key: str, reconciliation: _Reconciliation) -> None:
        target, uid = reconciliation.spec["scaleTargetRef"], reconciliation.autoscaler["metadata"]["uid"]
        try:
            path = (await resource_of(target, self._discovery)).path(reconciliation.namespace, target["name"], "scale")
            scale = await self._client.call("GET", path)
        except (StatusError, UnknownResourceError) as error:
            raise _BlockedError("AbleToScale", "FailedGetScale", str(error)) from error
        reconciliation.note("AbleToScale", "SucceededGetScale")
        current = reconciliation.status["currentReplicas"] = scale["spec"].get("replicas", 0)
        if key not in self._histories or self._histories[key].uid != uid:
            self._histories[key] = ScaleHistory(uid, current, reconciliation.now)
        desired, why = await self._desired(reconciliation, scale, current, self._histories[key])
        if desired != current:
            await self._resize(path, desired)
            self._histories[key].changed(desired - current, reconciliation.now)
            self._recorder.normal(reconciliation.autoscaler, "SuccessfulRescale", f"New size: {desired}; reason: {why}")
            reconciliation.note("AbleToScale", "SucceededRescale", desired)
            reconciliation.note("ScaledToZero", "NotScaledToZero" if desired else "ScaledToZero", holds=not desired)
            reconciliation.status["lastScaleTime"] = rfc3339(reconciliation.now)
        reconciliation.status["desiredReplicas"] = desired

    async def _resize(self, path: str, replicas: int) -> None:
        """Set the replica count through the scale subresource at the URL ``path``.

        The scale is read again first, since it may have changed while metrics were fetched.
        """
        try:
            scale = await self._client.call("GET", path)
            await self._client.call("PUT", path, body={**scale, "spec": {"replicas": replicas}})
        except StatusError as error:
            if is_conflict(error):
                raise
            raise _BlockedError("AbleToScale", "FailedUpdateScale", str(error)) from error

    async def _desired(
        self, reconciliation: _Reconciliation, scale: JSONObject, current: int, history: ScaleHistory
    ) -> tuple[int, str]:
        """Return an autoscaler's desired replica count, and the reason for scaling to it.

        ``scale`` is the target's scale subresource and ``current`` its replica count. A target that someone else scaled
        to zero is left at zero.
        """
        minimum, maximum = reconciliation.spec.get("minReplicas", 1), reconciliation.spec["maxReplicas"]
        reconciliation.status.pop("currentMetrics", None)
        if not current and not conditions.is_true(reconciliation.status["conditions"], "ScaledToZero"):
            reconciliation.note("ScalingActive", "ScalingDisabled", holds=False)
            return 0, ""
        if current > maximum:
            return maximum, "Current number of replicas above Spec.MaxReplicas"
        if current < minimum:
            return minimum, "Current number of replicas below Spec.MinReplicas"
        highest = await self._highest(reconciliation, scale.get("status") or {}, current)
        reconciliation.note("ScalingActive", "ValidMetricFound", highest.description)
        stable, reason = history.stabilized(reconciliation.spec, current, highest.replicas, reconciliation.now)
        reconciliation.note("AbleToScale", reason)
        desired, reason = history.limited(reconciliation.spec, current, stable, reconciliation.now)
        reconciliation.note("ScalingLimited", reason, holds=desired != stable)
        return desired, f"{highest.description} above target" if desired > current else "All metrics below target"

    async def _highest(self, reconciliation: _Reconciliation, observed: JSONObject, current: int) -> Proposal:
        """Evaluate all metrics and return the highest proposed replica count.

        While one metric fails, the others may scale up but not down.
        """
        selector = observed.get("selector", "")
        workload = ReplicaCalculator(
            current,
            observed.get("replicas", 0),
            self._own_pods(reconciliation, selector),
            tolerance_of(reconciliation.spec),
            reconciliation.now,
        )
        sources = MetricSources(self._client, self._discovery, reconciliation.namespace, selector)
        proposals, failures, statuses = [], [], []
        for metric in reconciliation.spec["metrics"]:
            try:
                proposals.append(await sources.propose(metric, workload))
                statuses.append(proposals[-1].status)
            except MetricError as error:
                failures.append((f"FailedGet{metric['type']}Metric", str(error)))
                statuses.append({"type": ""})
        reconciliation.status["currentMetrics"] = statuses
        highest = max(proposals, key=lambda one: one.replicas, default=None)
        if highest is None or (failures and highest.replicas < current):
            raise _BlockedError("ScalingActive", *failures[0])
        for failure in failures:
            self._recorder.warning(reconciliation.autoscaler, *failure)
        return highest

    def _own_pods(self, reconciliation: _Reconciliation, text: str) -> list[JSONObject]:
        try:
            selector = parse_selector(text)
        except SelectorError as error:
            raise _BlockedError("ScalingActive", "InvalidSelector", str(error)) from error
        if selector.empty:
            raise _BlockedError("ScalingActive", "InvalidSelector", "selector is required")
        self._selectors.put(key_of(reconciliation.autoscaler), selector)
        pods = self._pods.lister.list(reconciliation.namespace, selector)
        claiming = [key for key in self._selectors.selecting(pods) if key in self._autoscalers.store]
        if len(claiming) > 1:
            raise _BlockedError("ScalingActive", "AmbiguousSelector", ", ".join(sorted(claiming)))
        return pods
