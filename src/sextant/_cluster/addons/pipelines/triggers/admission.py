"""Admission for triggers: a mistake is reported when the object is written, not when the first event arrives."""

from typing import TYPE_CHECKING

from sextant._cluster.addons.pipelines.admission import is_ours
from sextant._cluster.addons.pipelines.triggers.kinds import KINDS
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.kube.apimachinery.admission import Review, admission_rule

if TYPE_CHECKING:
    from sextant._cluster.addons.pipelines.triggers import validation
else:  # every API server has this rule, and few see a trigger
    validation = DeferredModule("sextant._cluster.addons.pipelines.triggers.validation")


@admission_rule(*(resource.group_resource for resource in KINDS), name="triggers")
async def validate(review: Review[object]) -> None:
    """Validate an object of Tekton Triggers, unless Tekton itself installed the CRD, or a GitPoller."""
    if await is_ours(review):
        validation.check_spec(review.object["kind"], review.object["spec"], review.warn)
