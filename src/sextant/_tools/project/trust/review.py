"""Finds the objects of a project that reach beyond its namespace: into the cluster, another namespace or the host."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import labels
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, NAMESPACES
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._systems.kubernetes.apiserver.podsecurity.pod import Pod
from sextant._systems.kubernetes.apiserver.podsecurity.standards import violations
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.workloads import HOME_LABEL, PROJECT_LABEL, describe

ENFORCE_LABEL = "pod-security.kubernetes.io/enforce"
_LATEST_STANDARDS = 1 << 16
_DEFINITION = CUSTOMRESOURCEDEFINITIONS.kind
_HOST_NAMESPACES = ("hostNetwork", "hostPID", "hostIPC")
_MUTATORS = ("MutatingWebhookConfiguration", "MutatingAdmissionPolicy", "MutatingAdmissionPolicyBinding", "APIService")
_OBSERVERS = ("ValidatingWebhookConfiguration", "ClusterAdmissionPolicy")
_IN_KUBE_SYSTEM = "is in the namespace kube-system, which has the cluster's own accounts and policies"
_WIDE_ROLES = ("cluster-admin", "admin", "edit")
"""The built-in roles that give a namespace's Secrets, and the right to run any pod there."""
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
    others = {str(obj["metadata"].get("namespace") or namespace) for obj in objects} - {namespace}
    foreign = {name for name in others if await _is_foreign_namespace(client, name, project, namespace)}
    concerns = []
    for obj in objects:
        try:
            resource = (await discovery.mapper()).for_kind(obj["apiVersion"], obj["kind"]).type
        except UnknownResourceError:  # its definition comes with it, or it will be refused
            is_cluster_wide = _is_defined_cluster_wide(obj, objects)
            live = None
        else:
            is_cluster_wide = not resource.namespaced
            live = await find(client, resource, obj["metadata"]["name"]) if is_cluster_wide else None
        try:
            if is_cluster_wide:
                concerns.append(_cluster_wide(obj, live, project))
            elif (other := obj["metadata"].get("namespace") or namespace) != namespace:
                concerns.append(_in_other_namespace(obj, other, namespace, is_foreign=other in foreign))
            if obj["kind"] == "RoleBinding" and _binds_wide_role(obj):
                concerns.append(Concern(obj, _describe_grant(obj), needs_approval=True))
        except _MALFORMED as error:
            raise DevError(f"{describe(obj)} is malformed: {error!r}") from error
        concerns += host_concerns(obj)
    return concerns


async def _is_foreign_namespace(client: RestClient, name: str, project: str, home: str) -> bool:
    """Whether a namespace exists and the project has not made it. One that the user may not read counts as such."""
    with suppress_status(HTTPStatus.FORBIDDEN):
        live = await find(client, NAMESPACES, name)
        return live is not None and (labels(live).get(PROJECT_LABEL), labels(live).get(HOME_LABEL)) != (project, home)
    return True


def _in_other_namespace(obj: JSONObject, other: str, own: str, *, is_foreign: bool) -> Concern:
    """Describe an object outside the project's namespace. Any kind may reach the Secrets or the traffic there."""
    if other == "kube-system":
        return Concern(obj, _IN_KUBE_SYSTEM, needs_approval=True)
    if is_foreign:
        return Concern(obj, f"is in the namespace {other}, which the project has not made", needs_approval=True)
    return Concern(obj, f"is in the namespace {other}, not in the project's own, {own}")


def _binds_wide_role(binding: JSONObject) -> bool:
    return binding["roleRef"]["kind"] == "ClusterRole" and binding["roleRef"]["name"] in _WIDE_ROLES


def _describe_grant(binding: JSONObject) -> str:
    subjects = ", ".join(f"{subject['kind']} {subject['name']}" for subject in binding.get("subjects") or ())
    return f"grants {binding['roleRef']['name']} to {subjects or 'nobody'}"


def host_concerns(obj: JSONObject, expected: Sequence[str] = ()) -> list[Concern]:
    """Return a concern if ``obj`` asks for the host. It needs no approval for the ``expected`` kinds of access."""
    access = host_access(obj)
    reason = f"asks for the host: {'; '.join(access)}"
    if paths := _host_paths(obj):
        reason += f"; it mounts the host's {', '.join(paths)}"
    return [Concern(obj, reason, needs_approval=not set(access) <= set(expected))] if access else []


def _host_paths(obj: JSONObject) -> list[str]:
    keys = ("hostPath", "local") if obj["kind"] == "PersistentVolume" else ("hostPath",)
    volumes = (mapping[key] for mapping in mappings_in(obj) for key in keys if isinstance(mapping.get(key), dict))
    return sorted({str(volume["path"]) for volume in volumes if volume.get("path")})


def host_access(obj: JSONObject) -> list[str]:
    """Return what the Pod Security level ``baseline`` forbids of a pod template, and of pod fields outside one."""
    if obj["kind"] == _DEFINITION:
        return []
    try:
        template = pod_template(obj) or {}
        pods = (template, {"spec": _pod_fields(obj, template.get("spec"))})
        return [
            f"{violation.reason} ({violation.detail})" if violation.reason.startswith("host") else violation.reason
            for pod in pods
            for violation in violations(Pod(pod, _LATEST_STANDARDS), "baseline")
        ]
    except _MALFORMED as error:
        raise DevError(f"{describe(obj)} has a malformed pod specification: {error!r}") from error


def _pod_fields(obj: JSONObject, skipped: object) -> JSONObject:
    """Gather a pod's spec from the fields at any depth of an object, such as the steps and volumes of a Task."""
    spec: JSONObject = {"containers": [], "volumes": []}
    for mapping in mappings_in(obj, skipped):
        name = str(mapping.get("name", obj["metadata"]["name"]))
        spec |= {key: True for key in _HOST_NAMESPACES if mapping.get(key) is True}
        if isinstance(context := mapping.get("securityContext"), dict):
            spec["containers"].append({"name": name, "securityContext": context})
        if isinstance(mapping.get("hostPort"), int):
            spec["containers"].append({"name": name, "ports": [mapping]})
        is_local_volume = obj["kind"] == "PersistentVolume" and "local" in mapping
        if isinstance(mapping.get("hostPath"), dict) or is_local_volume:
            spec["volumes"].append({"name": name, "hostPath": {}})
    return spec


def mappings_in(value: Any, skipped: object = None) -> Iterator[JSONObject]:
    """Yield each mapping at any depth of ``value``, except the part ``skipped``."""
    if isinstance(value, dict | list) and value is not skipped:
        if isinstance(value, dict):
            yield value
        for item in value.values() if isinstance(value, dict) else value:
            yield from mappings_in(item, skipped)


def _is_defined_cluster_wide(obj: JSONObject, objects: Sequence[JSONObject]) -> bool:
    specs = (mapping for other in objects if other["kind"] == _DEFINITION for mapping in mappings_in(other.get("spec")))
    return any(
        spec.get("scope") == "Cluster"
        and any(names.get("kind") == obj["kind"] for names in mappings_in(spec.get("names")))
        for spec in specs
    )


def _cluster_wide(obj: JSONObject, live: JSONObject | None, project: str) -> Concern:
    """Describe a cluster-wide object of ``project``. ``live`` is the cluster's object of that name, if any."""
    is_foreign = live is not None and labels(live).get(PROJECT_LABEL) != project
    kind = obj["kind"]
    reason = "is cluster-wide, and exists outside this project" if is_foreign else "is cluster-wide"
    if kind == "ClusterRole":
        return Concern(obj, f"{reason}, with {_describe_rights(obj)}", needs_approval=True)
    if kind == "ClusterRoleBinding":
        return Concern(obj, f"{reason}, and {_describe_grant(obj)}", needs_approval=True)
    if kind in _MUTATORS:
        return Concern(obj, f"{reason}, and can change others' requests", needs_approval=True)
    if kind in _OBSERVERS:
        return Concern(obj, f"{reason}, and receives others' requests", needs_approval=True)
    # The project's label proves nothing here: a deployment puts it on a namespace that existed.
    level = labels(obj).get(ENFORCE_LABEL) if kind == "Namespace" else None
    if live and level is not None and (is_foreign or level != labels(live).get(ENFORCE_LABEL, level)):
        return Concern(obj, f"{reason}, and sets its Pod Security level", needs_approval=True)
    return Concern(obj, reason)


def _describe_rights(role: JSONObject) -> str:
    """List a role's resources, grouped by the verbs that it allows on them. The shortest lists come first."""
    if role.get("aggregationRule"):
        return "the rights of the roles that it aggregates"
    verbs: defaultdict[str, set[str]] = defaultdict(set)
    for _, resource, verb in rights_of(role):
        verbs[str(resource)].add(str(verb))
    resources = defaultdict(list)
    for resource in sorted(verbs):
        resources["/".join(sorted(verbs[resource]))].append(resource)
    groups = sorted(resources.items(), key=lambda group: len(group[1]))
    rights = "; ".join(f"{allowed} on {', '.join(names)}" for allowed, names in groups)
    return f"the rights {rights}" if rights else "no rights"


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
