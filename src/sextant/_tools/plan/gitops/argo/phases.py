"""The order of a sync: by phase, then wave, kind and name. Upstream counterpart: gitops-engine's ``sync`` package."""

import re
from collections import defaultdict
from collections.abc import Sequence

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.plan.changes.argo_hooks import delete_policies, hook_types, is_created_anew, is_hook
from sextant._tools.plan.gitops.model import Step

_PHASES = ("PreSync", "Sync", "PostSync")
_KINDS = (
    *("Namespace", "NetworkPolicy", "ResourceQuota", "LimitRange", "PodDisruptionBudget", "ServiceAccount", "Secret"),
    *("ConfigMap", "StorageClass", "PersistentVolume", "PersistentVolumeClaim", "CustomResourceDefinition"),
    *("ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding", "Service", "DaemonSet", "Pod"),
    *("ReplicationController", "ReplicaSet", "Deployment", "HorizontalPodAutoscaler", "StatefulSet", "Job", "CronJob"),
    *("IngressClass", "Ingress", "APIService"),
)

type Moment = tuple[int, int]
"""The index of a phase, and a wave."""


def steps(objects: Sequence[JSONObject]) -> list[Step]:
    """Return the steps of a sync that succeeds. Hooks of other events, such as SyncFail, have none."""
    tasks = [((_PHASES.index(phase), _wave(obj)), _named(obj, phase)) for obj in objects for phase in _phases(obj)]
    first_needed: dict[tuple[str, str], Moment] = {}
    for moment, obj in sorted(tasks, key=lambda task: task[0]):
        first_needed.setdefault(("Namespace", meta.namespace(obj)), moment)
        first_needed.setdefault((obj["apiVersion"].rpartition("/")[0], obj["kind"]), moment)
    groups: dict[tuple[Moment, bool], list[JSONObject]] = defaultdict(list)
    for moment, obj in tasks:
        groups[min(moment, first_needed.get(_provides(obj), moment)), is_created_anew(obj)].append(obj)
    return [
        Step(
            sorted(groups[moment, are_hooks], key=_rank),
            is_hook=are_hooks,
            is_temporary=_is_temporary,
            awaits_rollouts=not are_hooks or (moment, False) not in groups,
        )
        for moment, are_hooks in sorted(groups)
    ]


def _phases(obj: JSONObject) -> list[str]:
    return [phase for phase in _PHASES if phase in hook_types(obj)] if is_hook(obj) else ["Sync"]


def _wave(obj: JSONObject) -> int:
    given = (str(meta.annotations(obj).get(key)) for key in ("argocd.argoproj.io/sync-wave", "helm.sh/hook-weight"))
    return next((int(text) for text in given if re.fullmatch(r"[-+]?[0-9]{1,18}", text)), 0)


def _named(obj: JSONObject, phase: str) -> JSONObject:
    if meta.name(obj):
        return obj
    return {**obj, "metadata": {**obj["metadata"], "name": f"{obj['metadata']['generateName']}{phase.lower()}"}}


def _provides(obj: JSONObject) -> tuple[str, str]:
    """Return the namespace or the kind that an object defines. It is moved up to the first object that needs it."""
    match obj:
        case {"kind": "Namespace"}:
            return "Namespace", meta.name(obj)
        case {"kind": "CustomResourceDefinition", "spec": {"group": str(group), "names": {"kind": str(kind)}}}:
            return group, kind
    return "", ""


def _rank(obj: JSONObject) -> tuple[int, str]:
    return _KINDS.index(obj["kind"]) if obj["kind"] in _KINDS else len(_KINDS), meta.name(obj)


def _is_temporary(hook: JSONObject) -> bool:
    return "HookSucceeded" in delete_policies(hook)
