"""Deletion rules, as pure functions: immediate deletion, grace periods and finalizers.

Upstream counterpart: rest.BeforeDelete and registry.Store.Delete.
"""

from dataclasses import dataclass
from enum import Enum

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field, meta, status
from sextant._shared.kube.apimachinery.gvk import GroupKind, GroupResource
from sextant._systems.kubernetes.apiserver.objects.contract import DeleteOptions

ORPHAN, FOREGROUND = "orphan", "foregroundDeletion"
CRD_CLEANUP = "customresourcecleanup.apiextensions.k8s.io"
_CRD = GroupKind("apiextensions.k8s.io", "CustomResourceDefinition")
_JOB = GroupKind("batch", "Job")
_ORPHANING_BY_DEFAULT = frozenset({_JOB, GroupKind("", "ReplicationController")})
_NEVER_OWNERS = frozenset({GroupKind("", "Event"), GroupKind("events.k8s.io", "Event")})
_PODS_ARE_PRESERVED = (
    "child pods are preserved by default when jobs are deleted; "
    "set propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress this warning"
)
POLICIES = ("Foreground", "Background", "Orphan")
_FINISHED_PHASES = frozenset({"Failed", "Succeeded"})
_DEFAULT_POD_GRACE_SECONDS = 30
_LAST_SECOND = 253402300799  # of the year 9999


class DeletionAction(Enum):
    REMOVE = "remove now"
    MARK = "write the marked object"
    NOTHING = "already being deleted"


@dataclass(frozen=True, slots=True)
class DeletionDecision:
    outcome: DeletionAction
    object: JSONObject


def check_options(options: DeleteOptions) -> None:
    """Validate DeleteOptions. Contradictory options are rejected with 422."""
    errors = []
    policy = options.propagation_policy
    if policy is not None and options.orphan_dependents is not None:
        text = "orphanDependents and deletionPropagation cannot be both set"
        errors.append(field.invalid("propagationPolicy", policy, text))
    if policy is not None and policy not in POLICIES:
        errors.append(field.not_supported("propagationPolicy", policy, [*POLICIES, "nil"]))
    if errors:
        raise status.invalid(GroupKind("meta.k8s.io", "DeleteOptions"), "", errors)


def warnings(options: DeleteOptions, group_kind: GroupKind) -> list[str]:
    """Return the warnings of a request to delete an object or a collection."""
    has_policy = options.propagation_policy is not None or options.orphan_dependents is not None
    return [_PODS_ARE_PRESERVED] if group_kind == _JOB and not has_policy else []


def check_preconditions(obj: JSONObject, options: DeleteOptions, resource: GroupResource) -> None:
    """Raise 409 if the object does not meet the uid or resourceVersion precondition."""
    uid, version = meta.uid(obj), meta.resource_version(obj)
    if options.uid is not None and options.uid != uid:
        text = (
            f"the UID in the precondition ({options.uid}) does not match the UID in record ({uid}). "
            "The object might have been deleted and then recreated"
        )
        raise status.conflict(resource, meta.name(obj), text)
    if options.resource_version is not None and options.resource_version != version:
        text = (
            f"the ResourceVersion in the precondition ({options.resource_version}) does not match the ResourceVersion "
            f"in "
            f"record ({version}). The object might have been modified"
        )
        raise status.conflict(resource, meta.name(obj), text)


def decide(obj: JSONObject, options: DeleteOptions, group_kind: GroupKind, now: float) -> DeletionDecision:
    """Decide whether a delete request removes ``obj`` now or only marks it as terminating.

    Finalizers or a grace period cause marking, which sets fields of the metadata and status of ``obj`` in place, and
    modifies nothing deeper. ``now`` is the Unix time.
    """
    if is_pending(obj, options):
        return DeletionDecision(DeletionAction.NOTHING, obj)
    finalizers_changed = _set_propagation_finalizers(obj, _propagation_policy(obj, options, group_kind))
    grace = _grace_period(obj, options, group_kind)
    if meta.deletion_timestamp(obj):
        return _again(obj, grace, group_kind, now, finalizers_changed=finalizers_changed)
    if group_kind == _CRD and CRD_CLEANUP not in meta.finalizers(obj):  # it stays until its objects are gone
        obj["metadata"]["finalizers"] = [*meta.finalizers(obj), CRD_CLEANUP]
    if grace or blockers(obj, group_kind):
        _mark(obj, grace, group_kind, now)
        return DeletionDecision(DeletionAction.MARK, obj)
    if group_kind == GroupKind("", "Pod"):  # its deletion is graceful, if only for 0 seconds
        _mark(obj, 0, group_kind, now)
    return DeletionDecision(DeletionAction.REMOVE, obj)


def is_pending(obj: JSONObject, options: DeleteOptions) -> bool:
    """Whether a grace period is running, and the request does not shorten it. Such a request changes nothing."""
    running = obj["metadata"].get("deletionGracePeriodSeconds") or 0
    return running > 0 and (options.grace_period_seconds is None or options.grace_period_seconds >= running)


def is_newly_marked(obj: JSONObject, old: JSONObject) -> bool:
    """Whether `decide` has started or shortened the grace period of ``old``, giving ``obj``."""
    return bool(obj["metadata"].get("deletionGracePeriodSeconds") != old["metadata"].get("deletionGracePeriodSeconds"))


def with_grace_period(options: JSONObject, pod: JSONObject) -> JSONObject:
    """Return the DeleteOptions of a pod as admission sees them: with the grace period that the request starts."""
    if meta.deletion_timestamp(pod):
        return options
    asked = DeleteOptions(grace_period_seconds=options.get("gracePeriodSeconds"))
    return options | {"gracePeriodSeconds": _grace_period(pod, asked, GroupKind("", "Pod"))}


def blockers(obj: JSONObject, group_kind: GroupKind) -> list[str]:
    """Return the finalizers that block an object's deletion, including a Namespace's ``spec.finalizers``."""
    held = list(meta.finalizers(obj))
    if group_kind == GroupKind("", "Namespace"):
        held += (obj.get("spec") or {}).get("finalizers") or []
    return held


def is_finished(obj: JSONObject, group_kind: GroupKind) -> bool:
    """Whether a terminating object has no finalizers or grace period left, so that the update removes it."""
    if not meta.deletion_timestamp(obj) or blockers(obj, group_kind):
        return False
    return not obj["metadata"].get("deletionGracePeriodSeconds")


def _again(
    obj: JSONObject, grace: int, group_kind: GroupKind, now: float, *, finalizers_changed: bool
) -> DeletionDecision:
    metadata = obj["metadata"]
    present = metadata.get("deletionGracePeriodSeconds") or 0
    shortened = grace < present
    if shortened:
        # A second delete may only shorten the wait, counted from the first one's request.
        requested = meta.parse_rfc3339(metadata["deletionTimestamp"]) - present
        metadata["deletionTimestamp"] = _time(max(requested + grace, now if grace else requested))
        metadata["deletionGracePeriodSeconds"] = grace
    if blockers(obj, group_kind):
        return DeletionDecision(DeletionAction.MARK if shortened or finalizers_changed else DeletionAction.NOTHING, obj)
    if grace:
        return DeletionDecision(DeletionAction.MARK if shortened or finalizers_changed else DeletionAction.NOTHING, obj)
    return DeletionDecision(DeletionAction.REMOVE, obj)


def _mark(obj: JSONObject, grace: int, group_kind: GroupKind, now: float) -> None:
    metadata = obj["metadata"]
    metadata["deletionTimestamp"] = _time(now + grace)
    metadata["deletionGracePeriodSeconds"] = grace
    if metadata.get("generation"):
        metadata["generation"] += 1
    if group_kind == GroupKind("", "Namespace"):
        obj.setdefault("status", {})["phase"] = "Terminating"


def _time(seconds: float) -> str:
    """Format a timestamp, clamped to the valid range so that any grace period can be used."""
    return meta.rfc3339(min(max(seconds, 0), _LAST_SECOND))


def _grace_period(obj: JSONObject, options: DeleteOptions, group_kind: GroupKind) -> int:
    """Return the grace period in seconds. Only pods have one."""
    if group_kind != GroupKind("", "Pod"):
        return 0
    spec = obj.get("spec") or {}
    if meta.deletion_timestamp(obj):
        running = int(obj["metadata"].get("deletionGracePeriodSeconds") or 0)
        if options.grace_period_seconds is None or not running:
            return running
    elif not spec.get("nodeName") or (obj.get("status") or {}).get("phase") in _FINISHED_PHASES:
        return 0
    if options.grace_period_seconds is not None:
        return 1 if options.grace_period_seconds < 0 else options.grace_period_seconds
    return int(spec.get("terminationGracePeriodSeconds", _DEFAULT_POD_GRACE_SECONDS))


def _propagation_policy(obj: JSONObject, options: DeleteOptions, group_kind: GroupKind) -> str | None:
    """Return the request's policy or the kind's default; None if the object's finalizers decide."""
    if group_kind in _NEVER_OWNERS:
        return "Background"
    if options.orphan_dependents is not None:
        return "Orphan" if options.orphan_dependents else "Background"
    if options.propagation_policy is not None:
        return options.propagation_policy
    return "Orphan" if group_kind in _ORPHANING_BY_DEFAULT and FOREGROUND not in meta.finalizers(obj) else None


def _set_propagation_finalizers(obj: JSONObject, policy: str | None) -> bool:
    if policy is None:
        return False
    before = meta.finalizers(obj)
    wanted = {"Orphan": [ORPHAN], "Foreground": [FOREGROUND], "Background": []}[policy]
    after = [name for name in before if name not in {ORPHAN, FOREGROUND}] + wanted
    if sorted(after) == sorted(before):
        return False
    obj["metadata"]["finalizers"] = after
    if not after:
        del obj["metadata"]["finalizers"]
    return True
