"""Validation of a pod's status updates: addresses, conditions, container states and claims."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.addresses import check_ip, repeats_family
from sextant._shared.kube.kinds.strategies.declarative import (
    LABEL,
    QUALIFIED_NAME,
    SUBDOMAIN,
    UNIX_ID,
    Required,
    all_of,
    between,
    each,
    enum,
    holds,
    max_bytes,
    struct,
    unique_by,
)

_STATUS = Path("status")
_STATUS_LISTS = {
    "containerStatuses": "containers",
    "initContainerStatuses": "initContainers",
    "ephemeralContainerStatuses": "ephemeralContainers",
}
_SYSTEM_CONDITIONS = frozenset({"PodScheduled", "Ready", "Initialized", "ContainersReady", "PodReadyToStartContainers"})
_GENERATION = holds(lambda generation: generation >= 0, "must be a non-negative integer")
_LINUX_USER = struct(uid=between(0, 2**32 - 1), gid=UNIX_ID, supplementalGroups=each(UNIX_ID))
_HEALTH_MESSAGE = all_of(
    lambda text, path: [] if text else [field.required(path, "must be non-empty if specified")], max_bytes(1024)
)
_RESOURCE_HEALTH = struct(health=Required(enum("Healthy", "Unhealthy", "Unknown")), message=_HEALTH_MESSAGE)
_RESOURCE_STATUS = struct(resources=all_of(each(_RESOURCE_HEALTH), unique_by("resourceID")))


def check_pod_status(new: JSONObject, old: JSONObject) -> Iterator[FieldError]:
    spec, status, before = new.get("spec") or {}, new.get("status") or {}, old.get("status") or {}
    if before.get("qosClass") and status.get("qosClass") != before["qosClass"]:
        yield field.immutable(_STATUS.child("qosClass"), status.get("qosClass"))
    yield from _GENERATION(status.get("observedGeneration") or 0, _STATUS.child("observedGeneration"))
    for position, condition in enumerate(status.get("conditions") or ()):
        if condition.get("type") not in _SYSTEM_CONDITIONS or (condition.get("observedGeneration") or 0) < 0:
            where = _STATUS.child("conditions").index(position)
            yield from _GENERATION(condition.get("observedGeneration") or 0, where.child("observedGeneration"))
            yield from QUALIFIED_NAME(condition.get("type") or "", where.child("Type"))
    if (node := status.get("nominatedNodeName")) and node != before.get("nominatedNodeName"):
        yield from SUBDOMAIN(node, _STATUS.child("nominatedNodeName"))
        if (old.get("spec") or {}).get("nodeName"):
            detail = "may not be set on pods that are already bound to a node"
            yield field.forbidden(_STATUS.child("nominatedNodeName"), detail)
    for name in ("podIP", "hostIP"):
        if (status.get(name), status.get(f"{name}s")) != (before.get(name), before.get(f"{name}s")):
            yield from _check_addresses(status, name)
    for name in _STATUS_LISTS:
        if status.get(name) != before.get(name):
            yield from _check_transitions(spec, status, before, name)
            yield from _check_containers(spec, status, name)
    yield from _check_claims(spec, status)
    if (extended := status.get("extendedResourceClaimStatus")) is not None:
        yield from _check_extended_claim(spec, extended, _STATUS.child("extendedResourceClaimStatus"))


def _check_addresses(status: JSONObject, name: str) -> Iterator[FieldError]:
    path, addresses = _STATUS.child(f"{name}s"), [entry.get("ip") or "" for entry in status.get(f"{name}s") or ()]
    yield from each(check_ip)(addresses, path)
    if addresses and addresses[0] != status.get(name):
        yield field.invalid(path.index(0).child("ip"), addresses[0], f"must be equal to `{name}`")
    if repeats_family(addresses):
        yield field.invalid(path, status[f"{name}s"], "may specify no more than one IP for each IP family")


def _container(spec: JSONObject, key: str, name: str | None) -> JSONObject | None:
    return next((container for container in spec.get(key) or () if container.get("name") == name), None)


def _check_transitions(spec: JSONObject, status: JSONObject, before: JSONObject, name: str) -> Iterator[FieldError]:
    """Check that a container which has terminated for good stays terminated."""
    states = {entry.get("name"): entry.get("state") or {} for entry in status.get(name) or ()}
    for position, entry in enumerate(before.get(name) or ()):
        ended, state = (entry.get("state") or {}).get("terminated"), states.get(entry.get("name"))
        if ended is None or state is None or state.get("terminated") is not None:
            continue
        container = _container(spec, _STATUS_LISTS[name], entry.get("name"))
        if name == "ephemeralContainerStatuses" or not _may_restart(spec, container, ended.get("exitCode") or 0):
            where = _STATUS.child(name).index(position).child("state")
            yield field.forbidden(where, "may not be transitioned to non-terminated state")


def _may_restart(spec: JSONObject, container: JSONObject | None, exit_code: int) -> bool:
    every = [*(spec.get("containers") or ()), *(spec.get("initContainers") or ())]
    if any(
        rule.get("action") == "RestartAllContainers" for one in every for rule in one.get("restartPolicyRules") or ()
    ):
        return True
    if container is None:
        return False
    for rule in container.get("restartPolicyRules") or ():
        codes = rule.get("exitCodes") or {}
        if (exit_code in (codes.get("values") or ())) == (codes.get("operator") == "In"):
            return True
    policy = container.get("restartPolicy") or spec.get("restartPolicy")
    return policy != "Never" and (policy != "OnFailure" or exit_code != 0)


def _check_containers(spec: JSONObject, status: JSONObject, name: str) -> Iterator[FieldError]:
    for entry, path in checks.items(status, name, _STATUS):
        if (user := (entry.get("user") or {}).get("linux")) is not None:
            if (spec.get("os") or {}).get("name") == "windows":
                yield field.forbidden(path.child("user", "linux"), "cannot be set for a windows pod")
            else:
                yield from _LINUX_USER(user, path.child("user", "linux"))
        if not entry.get("allocatedResourcesStatus"):
            continue
        if name == "ephemeralContainerStatuses":
            yield field.forbidden(path.child("allocatedResourcesStatus"), "must not be specified in container status")
            continue
        container = _container(spec, _STATUS_LISTS[name], entry.get("name"))
        for resource, where in checks.items(entry, "allocatedResourcesStatus", path):
            yield from _RESOURCE_STATUS(resource, where)
            if container is not None and resource.get("name") not in _resource_names(container, status):
                detail = "must match one of the container's resource requests or claims"
                yield field.invalid(where.child("name"), resource.get("name") or "", detail)


def _resource_names(container: JSONObject, status: JSONObject) -> set[str]:
    resources, extended = container.get("resources") or {}, status.get("extendedResourceClaimStatus") or {}
    claims = [(claim.get("name"), claim.get("request")) for claim in resources.get("claims") or ()]
    claims += [
        (extended.get("resourceClaimName"), mapping.get("requestName"))
        for mapping in extended.get("requestMappings") or ()
        if mapping.get("containerName") == container.get("name")
    ]
    return {
        *(resources.get("requests") or ()),
        *(f"claim:{claim}/{part}" if part else f"claim:{claim}" for claim, part in claims),
    }


def _check_claims(spec: JSONObject, status: JSONObject) -> Iterator[FieldError]:
    if entries := status.get("resourceClaimStatuses"):
        known = {claim.get("name") for claim in spec.get("resourceClaims") or ()}
        is_known = holds(known.__contains__, "must match the name of an entry in `spec.resourceClaims`")
        rule = all_of(each(struct(name=is_known, resourceClaimName=SUBDOMAIN)), unique_by("name"))
        yield from rule(entries, _STATUS.child("resourceClaimStatuses"))


def _check_extended_claim(spec: JSONObject, claim: JSONObject, path: Path) -> Iterator[FieldError]:
    mappings = Required(detail="at least one request mapping is required")
    yield from struct(requestMappings=mappings, resourceClaimName=Required(SUBDOMAIN))(claim, path)
    earlier = []
    for mapping, where in checks.items(claim, "requestMappings", path):
        name, resource = mapping.get("containerName"), mapping.get("resourceName")
        container = _container(spec, "containers", name) or _container(spec, "initContainers", name)
        if container is None:
            detail = "must match the name of an entry in spec.initContainers.name or spec.containers.name"
            yield field.invalid(where.child("containerName"), name, detail)
        elif resource not in ((container.get("resources") or {}).get("requests") or ()):
            detail = "must match the name of an extended resource that the container requests"
            yield field.invalid(where.child("resourceName"), resource, detail)
        yield from LABEL(mapping.get("requestName") or "", path.child("requestName"))
        if mapping in earlier:
            yield from (field.duplicate(where.child(key), value) for key, value in mapping.items())
        earlier.append(mapping)
