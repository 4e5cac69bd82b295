"""The approval that lifts the restrictions of a writable bind mount, which ``runtime.spec.shared_folders`` has.

Only a service whose file asks for capabilities can get it. It runs without the approval too, so the question is only
put after another one: a project that starts without a question keeps doing so.
"""

from collections.abc import Iterable

from sextant._project.manifests.workloads import section
from sextant._project.trust.approval import Approver
from sextant._project.trust.review import Concern
from sextant.api._workloads.templates import pod_template
from sextant.api.docker_annotations import SHARED_FOLDERS, UNRESTRICTED_FOLDERS, listed_names
from sextant.foundation.jsonio import JSONObject
from sextant.runtime.spec._restricted_capabilities import may_need_more

_REQUEST = "asks to leave set-user-ID programs, file capabilities and devices in its writable bind mounts"
_REFUSAL = (
    "service {name}: a writable bind mount takes away SETFCAP, MKNOD and the set-user-ID bit. "
    "If it needs them, {remedy}"
)


async def approve_container(approver: Approver, name: str, definition: object, extension: JSONObject) -> list[str]:
    """Lift the restrictions in the ``extension`` of a service's containers if it is approved. Return the warnings."""
    if not await _is_granted(approver, {"kind": "Service", "metadata": {"name": name}, "spec": definition}):
        return [_REFUSAL.format(name=name, remedy=f"run 'sextant compose --yes up --force-recreate {name}'")]
    section(extension, "PodAnnotations")[UNRESTRICTED_FOLDERS] = "true"
    return []


def restrict_workloads(workloads: Iterable[JSONObject]) -> None:
    """Undo ``approve_workloads``, so that the other approvals are given for the same objects with and without it."""
    for template in filter(None, map(pod_template, workloads)):
        (template["metadata"].get("annotations") or {}).pop(UNRESTRICTED_FOLDERS, None)


async def approve_workloads(approver: Approver, workloads: Iterable[JSONObject]) -> list[str]:
    """Lift the restrictions of those of a Compose file's ``workloads`` that are approved. Return the warnings."""
    warnings = []
    for workload in workloads:
        template = pod_template(workload)
        if template is None or not _is_wanted_by(template):
            continue
        if await _is_granted(approver, workload):
            section(template, "metadata", "annotations")[UNRESTRICTED_FOLDERS] = "true"
        else:
            warnings.append(_REFUSAL.format(name=workload["metadata"]["name"], remedy="add --yes"))
    approver.has_asked = False  # a later round of the watch loop does not ask again
    return warnings


def _is_wanted_by(template: JSONObject) -> bool:
    container = template["spec"]["containers"][0]
    shared = listed_names(template, SHARED_FOLDERS)
    writes = any(mount["name"] in shared and not mount.get("readOnly") for mount in container.get("volumeMounts", ()))
    context = container.get("securityContext") or {}
    added = (context.get("capabilities") or {}).get("add") or ()
    return writes and may_need_more(added, is_privileged=bool(context.get("privileged")))


async def _is_granted(approver: Approver, subject: JSONObject) -> bool:
    # The extra key keeps this approval apart from the one of the subject's other privileges.
    concern = Concern(subject | {"approval": UNRESTRICTED_FOLDERS}, _REQUEST, needs_approval=True)
    is_decided = approver.trust.approves_all or approver.has_approved(concern)
    return (is_decided or approver.has_asked) and await approver.grants(concern)
