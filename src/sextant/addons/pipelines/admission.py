"""Admission for Tekton objects: rejects invalid ones, and updates to a run that would falsify its provenance."""

from sextant.addons.pipelines.model.kinds import MANAGED_BY, MANAGER, PIPELINERUNS, PIPELINES, TASKRUNS, TASKS
from sextant.addons.pipelines.model.runs import RunError, is_same_work
from sextant.addons.pipelines.model.validation import check_pipeline, check_run, check_task
from sextant.apimachinery.admission import DeniedError, Review, admission_rule


@admission_rule(
    *(resource_type.group_resource for resource_type in (TASKS, TASKRUNS, PIPELINES, PIPELINERUNS)), name="pipelines"
)
async def validate(review: Review[object]) -> None:
    """Validate a Tekton object, unless Tekton itself installed the CRD and validates it."""
    defined = await review.objects.find("apiextensions.k8s.io", "customresourcedefinitions", "", review.resource)
    if defined is None or (defined["metadata"].get("labels") or {}).get(MANAGED_BY) != MANAGER:
        return
    spec, old = review.object["spec"], review.old
    if old and old.get("status", {}).get("startTime"):
        if not is_same_work(old["spec"], spec) or spec.get("status", "").endswith("Pending"):
            raise DeniedError("once a run has started, it can only be cancelled or stopped by spec.status")
        return
    try:
        if review.resource == TASKS.group_resource:
            check_task(spec)
        elif review.resource == PIPELINES.group_resource:
            check_pipeline(spec)
        else:
            check_run(review.object)
    except RunError as problem:
        raise DeniedError(str(problem)) from problem
