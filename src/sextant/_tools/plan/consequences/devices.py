"""Pods that lack devices or resource claims in the copy, and whether the source may have them."""

import re
from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._shared.kube.kinds.workloads.templates import template_of
from sextant._tools.diagnosis.findings import Finding, ObjectRef
from sextant._tools.diagnosis.pods import Reference
from sextant._tools.plan.api_groups import is_custom
from sextant._tools.plan.consequences.transition import Transition

_UNDECIDED = re.compile(
    r"this scheduler does not support [\w ]+|the search ended at its limit|the selectors exceed the cost limit"
    r"|resource pool \S+ is currently being updated"
)
_CLASS_WITHOUT_DEVICES = re.compile(r"no device of class (\S+) matches")
_MISSING = {"ResourceClaimTemplate": 'from template "([^"]+)"', "ResourceClaim": 'resourceclaim "([^"]+)" not found'}


def references(workload: JSONObject) -> Iterator[Reference]:
    """Yield the claims and claim templates that a workload's next pod needs. A Pod has no next one."""
    for entry in template_of(workload)["spec"].get("resourceClaims") or ():
        for kind, field in (
            ("ResourceClaim", "resourceClaimName"),
            ("ResourceClaimTemplate", "resourceClaimTemplateName"),
        ):
            if entry.get(field) and workload["kind"] != "Pod":
                yield Reference(ObjectRef(kind, meta.namespace(workload), entry[field]), field)


def missing_objects(transition: Transition, finding: Finding) -> Iterator[ObjectRef]:
    """Yield the claim or template for lack of which the scheduler has refused the finding's pods."""
    message = _scheduler_message(transition, finding)
    for kind, pattern in _MISSING.items():
        for name in re.findall(pattern, message):
            yield ObjectRef(kind, finding.affected[0].namespace, name)


def _scheduler_message(transition: Transition, finding: Finding) -> str:
    """Return why the scheduler has refused the finding's first pod, or ""."""
    pod = next(filter(None, map(transition.after.find, finding.affected)), None)
    return str((condition(pod, "PodScheduled", "False") or {}).get("message", "")) if pod else ""


def doubt(transition: Transition, finding: Finding) -> str:
    """Return why the real cluster may have devices for the finding's pods, or ""."""
    message = _scheduler_message(transition, finding)
    if undecided := _UNDECIDED.search(message):
        return f"its claims were not decided: {undecided[0]}"
    for name in _CLASS_WITHOUT_DEVICES.findall(message):
        if _is_new(transition, ObjectRef("DeviceClass", "", name)) and _has_written(transition, "DaemonSet"):
            return f"the driver of the new DeviceClass {name} was not run, so it has published no devices"
    for name in (missing.name for missing in missing_objects(transition, finding)):
        for _, new, obj in transition.net.values():
            ref = ObjectRef.of(obj)
            if new and is_custom(ref.group) and repr(name) in str(obj.get("spec")):
                return f"{ref} may provide {name}, but what acts on that was not run"
    return ""


def _is_new(transition: Transition, ref: ObjectRef) -> bool:
    return transition.before.find(ref) is None


def _has_written(transition: Transition, kind: str) -> bool:
    return any(ref.kind == kind and action != "deleted" for ref, action in transition.applied.written.items())
