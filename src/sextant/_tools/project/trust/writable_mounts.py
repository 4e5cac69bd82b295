"""The approval that lifts the restrictions of a writable bind mount, which ``runtime.spec.shared_folders`` has.

A service whose ``cap_add`` names ``SETFCAP`` or ``MKNOD`` does not start without it. Another that asks for capabilities
may need it too. That one runs without, so it is only offered the approval after another question, and not by ``--yes``.
"""

from collections.abc import Collection, Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.docker_annotations import SHARED_FOLDERS, UNRESTRICTED_FOLDERS, listed_names
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._systems.containers.runtime.spec.restricted_capabilities import may_need_more, names_withheld
from sextant._tools.project.manifests.workloads import section
from sextant._tools.project.trust.approval import Approver
from sextant._tools.project.trust.review import Concern

_REQUEST = "asks to leave set-user-ID programs, file capabilities and devices in its writable bind mounts"


async def approve_container(
    approver: Approver, name: str, definition: object, added: Collection[str], extension: JSONObject
) -> list[str]:
    """Lift the restrictions in the ``extension`` of a service's containers if it is approved. Return the warnings."""
    if not await _is_granted(approver, {"kind": "Service", "metadata": {"name": name}, "spec": definition}, added):
        return [_refusal(name, f"run 'sextant compose --yes up --force-recreate {name}'")]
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
        added = _added_capabilities(template)
        if await _is_granted(approver, workload, added):
            section(template, "metadata", "annotations")[UNRESTRICTED_FOLDERS] = "true"
        else:
            warnings.append(_refusal(workload["metadata"]["name"], "add --yes"))
    approver.has_asked = False  # a later round of the watch loop does not ask again
    return warnings


def _is_wanted_by(template: JSONObject) -> bool:
    container = template["spec"]["containers"][0]
    shared = listed_names(template, SHARED_FOLDERS)
    writes = any(mount["name"] in shared and not mount.get("readOnly") for mount in container.get("volumeMounts", ()))
    is_privileged = bool((container.get("securityContext") or {}).get("privileged"))
    return writes and may_need_more(_added_capabilities(template), is_privileged=is_privileged)


def _added_capabilities(template: JSONObject) -> list[str]:
    context = template["spec"]["containers"][0].get("securityContext") or {}
    return list((context.get("capabilities") or {}).get("add") or ())


def _refusal(service: str, remedy: str) -> str:
    return (
        f"service {service}: a writable bind mount takes away SETFCAP, MKNOD and the set-user-ID bit. "
        f"If it needs them, list SETFCAP in its cap_add, and {remedy}"
    )


async def _is_granted(approver: Approver, subject: JSONObject, added: Collection[str]) -> bool:
    # The extra key keeps this approval apart from the one of the subject's other privileges.
    concern = Concern(subject | {"approval": UNRESTRICTED_FOLDERS}, _REQUEST, needs_approval=True)
    if names_withheld(added):
        await approver.decide([concern])
        return True
    may_grant = approver.has_asked and not approver.trust.approves_all
    return (may_grant or approver.has_approved(concern)) and await approver.grants(concern)
