"""A Deployment's ReplicaSets: template equality, hashes, revisions and history."""

import hashlib
from copy import deepcopy

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations, parse_rfc3339
from sextant._shared.kube.apimachinery.schema import compile_schema
from sextant._shared.kube.apimachinery.semantic import respelled
from sextant._shared.kube.client.resources import DEPLOYMENTS
from sextant._shared.kube.kinds import schemas
from sextant._shared.kube.kinds.defaults import is_same_template
from sextant._systems.kubernetes.controllers.ownership import controller_reference

type ReplicaSets = list[JSONObject]

_TEMPLATE_SCHEMA = f"{schemas.REF_PREFIX}io.k8s.api.core.v1.PodTemplateSpec"
HASH_LABEL = "pod-template-hash"
REVISION = "deployment.kubernetes.io/revision"
REVISION_HISTORY = "deployment.kubernetes.io/revision-history"
DESIRED_REPLICAS = "deployment.kubernetes.io/desired-replicas"
MAX_REPLICAS = "deployment.kubernetes.io/max-replicas"

# Kept on the object they are on: they describe it, not its template.
_NOT_COPIED = {
    "kubectl.kubernetes.io/last-applied-configuration",
    REVISION,
    REVISION_HISTORY,
    DESIRED_REPLICAS,
    MAX_REPLICAS,
    "deprecated.deployment.rollback.to",
}
_SAFE_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"


def template_hash(template: JSONObject, collision_count: int) -> str:
    """Return the pod-template-hash. It has no vowels, so it spells no words, and changes with the collision count."""
    canonical = orjson.dumps(template, option=orjson.OPT_SORT_KEYS) + str(collision_count or "").encode()
    number = int.from_bytes(hashlib.blake2s(canonical, digest_size=4).digest(), "big")
    return "".join(_SAFE_ALPHABET[ord(digit) % len(_SAFE_ALPHABET)] for digit in str(number))


def same_template(left: JSONObject, right: JSONObject) -> bool:
    """Whether two pod templates are equal, ignoring the pod-template-hash label and how quantities are written."""
    left, right = _without_hash(left), _without_hash(right)
    if _amounts(left) != _amounts(right):  # the schemas are loaded only then
        left = respelled(left, right, compile_schema({"$ref": _TEMPLATE_SCHEMA}, schemas.resolve))
    return is_same_template(left, right)


def _amounts(template: JSONObject) -> list[object]:
    """Return the parts of a pod template that have quantities."""
    spec = template.get("spec") or {}
    containers = [*(spec.get("initContainers") or ()), *(spec.get("containers") or ())]
    return [part.get(name) for part in (spec, *containers) for name in ("resources", "volumes", "overhead", "env")]


def new_replica_set(deployment: JSONObject, sets: ReplicaSets) -> JSONObject | None:
    """Find the ReplicaSet of the current template. If several match, the oldest is chosen."""
    template = deployment["spec"]["template"]
    return next(
        (replica_set for replica_set in by_age(sets) if same_template(replica_set["spec"]["template"], template)), None
    )


def old_replica_sets(sets: ReplicaSets, new: JSONObject | None) -> ReplicaSets:
    return [
        replica_set for replica_set in sets if new is None or replica_set["metadata"]["uid"] != new["metadata"]["uid"]
    ]


def by_age(sets: ReplicaSets) -> ReplicaSets:
    """Sort ReplicaSets by creation time, oldest first. Ties are broken by name."""
    return sorted(sets, key=lambda one: (parse_rfc3339(one["metadata"]["creationTimestamp"]), one["metadata"]["name"]))


def revision_of(obj: JSONObject) -> int:
    text = annotations(obj).get(REVISION, "0")
    return int(text) if text.isdecimal() else 0


def next_revision(old_sets: ReplicaSets) -> int:
    return max((revision_of(old_set) for old_set in old_sets), default=0) + 1


def make_replica_set(deployment: JSONObject, replicas: int, revision: int, maximum: int) -> JSONObject:
    """Build the ReplicaSet for the Deployment's current pod template, with this size and revision number.

    ``maximum`` is the value of its max-replicas annotation: the Deployment's replicas plus ``maxSurge``.
    """
    spec, metadata = deployment["spec"], deployment["metadata"]
    template = deepcopy(spec["template"])
    name = template_hash(template, (deployment.get("status") or {}).get("collisionCount") or 0)
    template.setdefault("metadata", {}).setdefault("labels", {})[HASH_LABEL] = name
    selector = deepcopy(spec["selector"])
    selector.setdefault("matchLabels", {})[HASH_LABEL] = name
    replica_set: JSONObject = {
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        "metadata": {
            "name": f"{metadata['name']}-{name}",
            "namespace": metadata["namespace"],
            "labels": dict(template["metadata"]["labels"]),
            "ownerReferences": [controller_reference(deployment, DEPLOYMENTS)],
        },
        "spec": {"replicas": replicas, "selector": selector, "template": template},
    }
    if spec.get("minReadySeconds"):
        replica_set["spec"]["minReadySeconds"] = spec["minReadySeconds"]
    replica_set["metadata"]["annotations"] = {
        **copied_annotations(deployment),
        REVISION: str(revision),
        DESIRED_REPLICAS: str(spec["replicas"]),
        MAX_REPLICAS: str(maximum),
    }
    return replica_set


def copied_annotations(deployment: JSONObject) -> dict[str, str]:
    """Return the Deployment's annotations that are copied to its new ReplicaSet."""
    return {key: value for key, value in annotations(deployment).items() if key not in _NOT_COPIED}


def updated_annotations(deployment: JSONObject, replica_set: JSONObject, revision: int) -> dict[str, str]:
    """Return the updated annotations of the new ReplicaSet.

    If its revision increases, the previous one is added to the revision history annotation.
    """
    current = annotations(replica_set)
    result = {**current, **copied_annotations(deployment)}
    old = revision_of(replica_set)
    if old < revision:
        result[REVISION] = str(revision)
        if old:
            history = current.get(REVISION_HISTORY, "")
            result[REVISION_HISTORY] = f"{history},{old}" if history else str(old)
    return result


def to_clean_up(deployment: JSONObject, old_sets: ReplicaSets) -> ReplicaSets:
    """Return the old, empty ReplicaSets that exceed ``revisionHistoryLimit``, oldest revision first."""
    limit = deployment["spec"].get("revisionHistoryLimit")
    if limit is None:
        return []
    alive = [old_set for old_set in old_sets if not old_set["metadata"].get("deletionTimestamp")]
    excess = len(alive) - limit
    if excess <= 0:
        return []
    ordered = sorted(alive, key=lambda one: (revision_of(one), one["metadata"]["creationTimestamp"]))
    return [replica_set for replica_set in ordered[:excess] if _is_settled_empty(replica_set)]


def _is_settled_empty(replica_set: JSONObject) -> bool:
    status = replica_set.get("status") or {}
    return (
        not status.get("replicas")
        and not replica_set["spec"].get("replicas")
        and replica_set["metadata"].get("generation", 0) <= status.get("observedGeneration", 0)
    )


def _without_hash(template: JSONObject) -> JSONObject:
    metadata = dict(template.get("metadata") or {})
    metadata.pop("creationTimestamp", None)
    labels = {key: value for key, value in (metadata.get("labels") or {}).items() if key != HASH_LABEL}
    return {**template, "metadata": {**metadata, "labels": labels}}
