"""Version skew: adapts the objects of another Kubernetes version, so that touching a workload does not roll it."""

import re
from collections.abc import Callable
from functools import cache

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.gvk import GroupVersionKind
from sextant._shared.kube.apimachinery.schema import Schema, compile_schema
from sextant._shared.kube.client.resources import (
    CONTROLLERREVISIONS,
    DAEMONSETS,
    ENDPOINTSLICES,
    PODS,
    REPLICASETS,
    ResourceType,
)
from sextant._shared.kube.kinds import defaults, schemas
from sextant._shared.kube.kinds.defaults.workloads import TEMPLATE_GENERATION
from sextant._shared.kube.kinds.kinds import catalog
from sextant._shared.kube.kinds.versions.profile import DEFAULT_PROFILE, VERSIONS, ApiProfile
from sextant._systems.kubernetes.apiserver.health import KUBERNETES_VERSION
from sextant._systems.kubernetes.apiserver.persistence.encoded import copy
from sextant._systems.kubernetes.controllers.history import HASH_LABEL, hash_of, in_order, template_of
from sextant._tools.plan.caveats import Caveat
from sextant._tools.plan.model import Snapshot

_GENERATED = {PODS, REPLICASETS, CONTROLLERREVISIONS, ENDPOINTSLICES}
"""The numerous kinds, which need no defaults if a controller has made them: no manifest is compared with those."""


def adapted(
    resource: ResourceType, objects: list[JSONObject], snapshot: Snapshot, note: Callable[[Caveat], None]
) -> list[JSONObject]:
    """Return objects as this server would have stored them: with its defaults, and without fields unknown to it."""
    built_in = catalog().by_gvr(resource.group, resource.version, resource.plural)
    if built_in is None:
        return objects
    gvk = GroupVersionKind(resource.group, resource.version, resource.kind)
    is_newer = is_source_newer(snapshot)

    def canonical(obj: JSONObject) -> JSONObject:
        obj = copy(obj)
        if is_newer and _prune(obj, built_in.schema):
            note(Caveat(f"Fields that are newer than Kubernetes {KUBERNETES_VERSION} were left out of the copy."))
        defaults.canonicalize(gvk, obj)
        return obj

    if resource == PODS:
        objects = _with_current_hashes(objects, snapshot)
    may_stay = resource in _GENERATED and not is_newer
    return [obj if may_stay and meta.controller_of(obj) else canonical(obj) for obj in objects]


def is_source_newer(snapshot: Snapshot) -> bool:
    return is_newer_release(snapshot.version.get("gitVersion", ""))


def is_newer_release(version: str) -> bool:
    return _release(version) > _release(KUBERNETES_VERSION)


def is_source_too_old(snapshot: Snapshot) -> bool:
    """Whether the source is older than every version whose fields are known."""
    return [1] < _release(snapshot.version.get("gitVersion", "")) < _release(VERSIONS[0])


def source_profile(snapshot: Snapshot) -> ApiProfile:
    """Return the profile that validates as the source's version does by default, or as the nearest supported one."""
    reported = snapshot.version
    emulated = f"{reported.get('emulationMajor', '')}.{reported.get('emulationMinor', '')}"
    release = _release(emulated) or _release(reported.get("gitVersion", ""))
    if not [1] < release < _release(KUBERNETES_VERSION):  # a build from source may call itself v0.0.0
        return DEFAULT_PROFILE
    return ApiProfile(next(version for version in VERSIONS if _release(version) >= release), rules_only=True)


def _release(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)[:2]]


@cache
def _schema(name: str) -> Schema:
    return compile_schema({"$ref": schemas.REF_PREFIX + name}, schemas.resolve)


def _prune(obj: JSONObject, schema: str) -> list[str]:
    """Remove unknown fields, also from the template of a revision, and return their paths."""
    if obj["kind"] == CONTROLLERREVISIONS.kind and (meta.controller_of(obj) or {}).get("apiVersion") == "apps/v1":
        return _schema("io.k8s.api.core.v1.PodTemplateSpec").decode(template_of(obj))[0]
    return _schema(schema).decode(obj)[0]


def _with_current_hashes(pods: list[JSONObject], snapshot: Snapshot) -> list[JSONObject]:
    """Give the newest revision's hash to the daemon pods that are up to date only by their template generation.

    An upgrade of the source can add a revision without a rollout: see upstream's ``IsPodUpdated``.
    """
    newest = {_owner(revision): hash_of(revision) for revision in in_order(snapshot.of(CONTROLLERREVISIONS))}
    hashes = {
        (meta.uid(daemon_set), generation): newest.get(meta.uid(daemon_set))
        for daemon_set in snapshot.of(DAEMONSETS)
        if (generation := meta.annotations(daemon_set).get(TEMPLATE_GENERATION))
    }

    def current(pod: JSONObject) -> JSONObject:
        labels = meta.labels(pod)
        digest = hashes.get((_owner(pod), labels.get("pod-template-generation", "")))
        return pod | {"metadata": pod["metadata"] | {"labels": labels | {HASH_LABEL: digest}}} if digest else pod

    return list(map(current, pods))


def _owner(obj: JSONObject) -> str:
    return str((meta.controller_of(obj) or {}).get("uid", ""))
