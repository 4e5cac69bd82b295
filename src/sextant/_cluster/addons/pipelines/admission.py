"""Admission for Tekton objects: rejects invalid ones, and updates to a run that would falsify its provenance."""

from typing import TYPE_CHECKING

from sextant._cluster.addons.pipelines.model import v1beta1
from sextant._cluster.addons.pipelines.model.kinds import PIPELINERUNS, PIPELINES, TASKRUNS, TASKS, is_own_definition
from sextant._cluster.addons.pipelines.model.runs import RunError, by_name, is_same_work
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.admission import DeniedError, Review, admission_rule
from sextant._shared.kube.kinds import tekton

if TYPE_CHECKING:
    from sextant._cluster.addons.pipelines import pruner
    from sextant._cluster.addons.pipelines.model import validation
else:  # every API server has these rules, and few see a pipeline
    pruner = DeferredModule("sextant._cluster.addons.pipelines.pruner")
    validation = DeferredModule("sextant._cluster.addons.pipelines.model.validation")

_RESOURCES = [resource_type.group_resource for resource_type in (TASKS, TASKRUNS, PIPELINES, PIPELINERUNS)]


async def is_ours(review: Review[object]) -> bool:
    """Whether Sextant's controller, and not Tekton's, has defined the kind under review, or it is a fallback."""
    defined = await review.objects.find("apiextensions.k8s.io", "customresourcedefinitions", "", review.resource)
    return defined is None or is_own_definition(defined)


@admission_rule(*_RESOURCES, name="pipelines-v1beta1", mutating=True)
async def convert(review: Review[object]) -> None:
    """Give a ``v1beta1`` object the form in which it is read back, and warn of the fields that it loses."""
    spec = review.object.get("spec")
    if review.object["apiVersion"].endswith(v1beta1.VERSION) and isinstance(spec, dict) and await is_ours(review):
        for warning in v1beta1.convert(review.object["kind"], spec):
            review.warn(warning)
        tekton.revert(spec)


@admission_rule(*_RESOURCES, name="pipelines")
async def validate(review: Review[object]) -> None:
    """Validate a Tekton object, unless Tekton itself installed the CRD and validates it."""
    if not await is_ours(review):
        return
    new = await _as_v1(review.object)
    old = review.old and await _as_v1(review.old)
    spec = new["spec"]
    if old and old.get("status", {}).get("startTime"):
        if not is_same_work(old["spec"], spec) or spec.get("status", "").endswith("Pending"):
            raise DeniedError("once a run has started, it can only be cancelled or stopped by spec.status")
        return
    try:
        if review.resource == TASKS.group_resource:
            validation.check_task(spec)
            for name in dict.fromkeys(validation.undeclared_params(spec, by_name(spec.get("params")))):
                review.warn(f"$({name}) is not declared: it stays as it is unless a run gives that parameter")
        elif review.resource == PIPELINES.group_resource:
            validation.check_pipeline(spec)
        else:
            validation.check_run(new)
            pruner.check_limit(new)
    except RunError as problem:
        raise DeniedError(str(problem)) from problem


async def _as_v1(obj: JSONObject) -> JSONObject:
    if obj["apiVersion"] != tekton.V1BETA1:
        return obj
    return (await tekton.V1Beta1Converter().to_storage([obj]))[0]
