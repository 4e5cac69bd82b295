"""Finds the objects of a project that reach beyond its namespace: into the cluster, another namespace or the host."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from sextant.apiserver.podsecurity.pod import Pod
from sextant.apiserver.podsecurity.standards import violations
from sextant.client.discovery import Discovery, UnknownResourceError
from sextant.client.lookup import find
from sextant.client.resources import CLUSTERROLES, CUSTOMRESOURCEDEFINITIONS, ResourceType
from sextant.client.rest import RestClient
from sextant.dev.errors import DevError
from sextant.dev.workloads import PROJECT_LABEL, describe, pod_template
from sextant.foundation.jsonio import JSONObject

ENFORCE_LABEL = "pod-security.kubernetes.io/enforce"
_LATEST_STANDARDS = 1 << 16
_DEFINITION = CUSTOMRESOURCEDEFINITIONS.kind
_HOST_NAMESPACES = ("hostNetwork", "hostPID", "hostIPC")
_MUTATORS = ("MutatingWebhookConfiguration", "MutatingAdmissionPolicy", "MutatingAdmissionPolicyBinding", "APIService")
_OPERATOR_RESOURCES = {("", "configmaps"), ("", "events"), ("events.k8s.io", "events")}
"""What the operator template uses in all namespaces, besides its own kind."""
_MALFORMED = (AttributeError, KeyError, TypeError)


@dataclass(frozen=True, slots=True)
class Concern:
    """An object that the user is told of before it is applied. ``reason`` continues a sentence after its name."""

    obj: JSONObject
    reason: str
    needs_approval: bool = False

    def __str__(self) -> str:
        return f"{describe(self.obj)} {self.reason}"


async def review(
    client: RestClient, discovery: Discovery, objects: Sequence[JSONObject], project: str, namespace: str
) -> list[Concern]:
    """Return the concerns about the objects of ``project``, whose own namespace is ``namespace``."""
    cluster_wide, taken_over = [], []
    for obj in objects:
        try:
            resource = (await discovery.mapper()).for_kind(obj["apiVersion"], obj["kind"]).type
        except UnknownResourceError:  # its definition comes with it, or it will be refused
            cluster_wide += [obj] if _is_defined_cluster_wide(obj, objects) else []
            continue
        if not resource.namespaced:
            cluster_wide.append(obj)
            live = await find(client, resource, obj["metadata"]["name"])
            taken_over += [obj] if live and (live["metadata"].get("labels") or {}).get(PROJECT_LABEL) != project else []
    concerns, own = [], [obj for obj in objects if obj not in taken_over]
    for obj in objects:
        try:
            if obj in cluster_wide:
                concerns.append(_cluster_wide(obj, own, namespace))
            elif (other := obj["metadata"].get("namespace") or namespace) != namespace:
                reason = f"is in the namespace {other}, not in the project's own, {namespace}"
                concerns.append(Concern(obj, reason, needs_approval=other == "kube-system"))
        except _MALFORMED as error:
            raise DevError(f"{describe(obj)} is malformed: {error!r}") from error
        concerns += host_concerns(obj)
    return concerns


def host_concerns(obj: JSONObject, expected: Sequence[str] = ()) -> list[Concern]:
    """Return a concern if ``obj`` asks for the host. It needs no approval for the ``expected`` kinds of access."""
    access = host_access(obj)
    reason = f"asks for the host: {'; '.join(access)}"
    return [Concern(obj, reason, needs_approval=not set(access) <= set(expected))] if access else []


def host_access(obj: JSONObject) -> list[str]:
    """Return what the Pod Security level ``baseline`` forbids of a workload, or of the pod fields in any other kind."""
    if obj["kind"] == _DEFINITION:
        return []
    try:
        pod = Pod(pod_template(obj) or {"spec": _pod_fields(obj)}, _LATEST_STANDARDS)
        return [
            f"{violation.reason} ({violation.detail})" if violation.reason.startswith("host") else violation.reason
            for violation in violations(pod, "baseline")
        ]
    except _MALFORMED as error:
        raise DevError(f"{describe(obj)} has a malformed pod specification: {error!r}") from error


def _pod_fields(obj: JSONObject) -> JSONObject:
    """Gather a pod's spec from the fields at any depth of an object, such as the steps and volumes of a Task."""
    spec: JSONObject = {"containers": [], "volumes": []}
    for mapping in _mappings(obj):
        name = str(mapping.get("name", obj["metadata"]["name"]))
        spec |= {key: True for key in _HOST_NAMESPACES if mapping.get(key) is True}
        if isinstance(context := mapping.get("securityContext"), dict):
            spec["containers"].append({"name": name, "securityContext": context})
        is_local_volume = obj["kind"] == "PersistentVolume" and "local" in mapping
        if isinstance(mapping.get("hostPath"), dict) or is_local_volume:
            spec["volumes"].append({"name": name, "hostPath": {}})
    return spec


def _mappings(value: Any) -> Iterator[JSONObject]:
    if isinstance(value, dict):
        yield value
    if isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _mappings(item)


def _is_defined_cluster_wide(obj: JSONObject, objects: Sequence[JSONObject]) -> bool:
    specs = (mapping for other in objects if other["kind"] == _DEFINITION for mapping in _mappings(other.get("spec")))
    return any(
        spec.get("scope") == "Cluster"
        and any(names.get("kind") == obj["kind"] for names in _mappings(spec.get("names")))
        for spec in specs
    )


def _cluster_wide(obj: JSONObject, own: Sequence[JSONObject], namespace: str) -> Concern:
    """Describe a cluster-wide object. ``own`` are the project's objects that replace nobody else's."""
    kind, reason = obj["kind"], "is cluster-wide" if obj in own else "is cluster-wide, and exists outside this project"
    if kind == "ClusterRole":
        resources = ", ".join(
            sorted({str(name) for rule in obj.get("rules") or () for name in rule.get("resources") or ()})
        )
        return Concern(
            obj, f"{reason}, with rights to {resources or 'no named resource'}", not _is_operators_role(obj, own)
        )
    if kind == "ClusterRoleBinding":
        subjects = ", ".join(f"{subject['kind']} {subject['name']}" for subject in obj.get("subjects") or ())
        reason += f", and grants {obj['roleRef']['name']} to {subjects or 'nobody'}"
        return Concern(obj, reason, not _is_operators_binding(obj, own, namespace))
    if kind in _MUTATORS:
        return Concern(obj, f"{reason}, and can change others' requests", needs_approval=True)
    if kind == "Namespace" and obj not in own and ENFORCE_LABEL in (obj["metadata"].get("labels") or {}):
        return Concern(obj, f"{reason}, and sets its Pod Security level", needs_approval=True)
    return Concern(obj, reason)


def rights_of(role: JSONObject) -> set[tuple[str, str, str]]:
    """Return the API group, resource and verb of each right in a role. A non-resource URL has the group ``/``."""
    return {
        (group, resource, verb)
        for rule in role.get("rules") or ()
        for groups, resources in ((rule.get("apiGroups"), rule.get("resources")), (["/"], rule.get("nonResourceURLs")))
        for group in groups or ()
        for resource in resources or ()
        for verb in rule.get("verbs") or ()
    }


def _of_kind(objects: Sequence[JSONObject], resource: ResourceType) -> list[JSONObject]:
    """Select by API version too, since a project can define a kind of any name in a group of its own."""
    return [obj for obj in objects if (obj["apiVersion"], obj["kind"]) == (resource.api_version, resource.kind)]


def _is_operators_role(role: JSONObject, own: Sequence[JSONObject]) -> bool:
    """Whether a ClusterRole covers no more than an operator needs for the kinds that the project itself defines."""
    specs = (obj["spec"] for obj in _of_kind(own, CUSTOMRESOURCEDEFINITIONS))
    defined = {(spec["group"], spec["names"]["plural"]) for spec in specs if not spec["group"].endswith(".k8s.io")}
    is_aggregated = "aggregationRule" in role or any("aggregate" in key for key in role["metadata"].get("labels") or ())
    used = {(group, resource.partition("/")[0]) for group, resource, _ in rights_of(role)}
    return role in own and bool(defined) and not is_aggregated and used <= defined | _OPERATOR_RESOURCES


def _is_operators_binding(binding: JSONObject, own: Sequence[JSONObject], namespace: str) -> bool:
    """Whether a ClusterRoleBinding gives only such a role, and only to the project's own service accounts."""
    roles = [obj for obj in _of_kind(own, CLUSTERROLES) if obj["metadata"]["name"] == binding["roleRef"]["name"]]
    accounts = {(obj["kind"], obj["metadata"]["name"], obj["metadata"].get("namespace") or namespace) for obj in own}
    return (
        binding in own
        and bool(roles)
        and all(_is_operators_role(role, own) for role in roles)
        and all(
            subject["kind"] == "ServiceAccount"
            and (subject["kind"], subject["name"], subject.get("namespace")) in accounts
            for subject in binding.get("subjects") or ()
        )
    )
