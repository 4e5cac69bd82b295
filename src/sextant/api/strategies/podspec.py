"""Validation of a PodSpec, in pods and in pod templates."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from sextant.api.strategies import checks
from sextant.api.strategies.containers import (
    check_apparmor,
    check_containers,
    check_ephemeral,
    check_ids,
    check_seccomp,
)
from sextant.api.strategies.resources import check_requirements
from sextant.api.strategies.scheduling import check_scheduling
from sextant.api.strategies.volumes import check_volumes
from sextant.apimachinery import field
from sextant.apimachinery.validation import (
    invalid_each,
    qualified_name,
    validate_annotations,
    validate_labels,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from sextant.apimachinery.field import FieldError, Path
    from sextant.foundation.jsonio import JSONObject

RESTART_POLICIES = ("Always", "OnFailure", "Never")
_DNS_POLICIES = ("ClusterFirst", "ClusterFirstWithHostNet", "Default", "None")
_MAX_INT32 = 2**31 - 1
_SEARCHES, _NAMESERVERS = 32, 3
_SYSCTL_LENGTH = 253
_SYSCTL = "^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$"


def check_pod_spec(spec: JSONObject, path: Path) -> list[FieldError]:
    errors, volumes = check_volumes(spec, path)
    errors += check_containers(spec, volumes, path)
    errors += check_ephemeral(spec, volumes, path)
    errors += checks.one_of(spec.get("restartPolicy"), RESTART_POLICIES, path.child("restartPolicy"))
    errors += _check_dns(spec, path)
    errors += check_scheduling(spec, path)
    errors += _check_names(spec, path)
    errors += _check_security(spec, path)
    errors += _check_host_users(spec, path)
    errors += _check_env_files(spec, path)
    if isinstance(spec.get("resources"), dict):
        errors += check_requirements(spec["resources"], path.child("resources"))
    for entry, where in checks.items(spec, "readinessGates", path):
        kind = entry.get("conditionType") or ""
        errors += invalid_each(where.child("conditionType"), kind, qualified_name(kind))
    for entry, where in checks.items(spec, "hostAliases", path):
        errors += checks.ip_address(entry.get("ip") or "", where.child("ip"))
        for hostname, place in checks.strings(entry, "hostnames", where):
            errors += checks.subdomain(hostname, place)
    if system := spec.get("os"):
        errors += checks.one_of(system.get("name"), ("linux", "windows"), path.child("os"), required=False)
    deadline = spec.get("activeDeadlineSeconds")
    if deadline is not None and not 1 <= deadline <= _MAX_INT32:
        text = f"must be between 1 and {_MAX_INT32}, inclusive"
        errors.append(field.invalid(path.child("activeDeadlineSeconds"), deadline, text))
    return errors + _check_resource_claims(spec, path)


def _check_resource_claims(spec: JSONObject, path: Path) -> list[FieldError]:
    if not (claims := checks.items(spec, "resourceClaims", path)):
        return []
    errors = checks.duplicates((where.child("name"), claim.get("name")) for claim, where in claims)
    for claim, where in claims:
        errors += checks.label(claim.get("name"), where.child("name"))
        sources = [name for name in ("resourceClaimName", "resourceClaimTemplateName") if claim.get(name) is not None]
        errors += [error for name in sources for error in checks.subdomain(claim[name], where.child(name))]
        if len(sources) != 1:
            text = "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`"
            errors.append(field.invalid(where, claim, text))
    return errors


def check_template(template: JSONObject, path: Path, *, restart: Sequence[str] = ("Always",)) -> list[FieldError]:
    """Validate a workload's pod template. ``restart`` lists the restart policies that the workload allows."""
    meta = template.get("metadata") or {}
    errors = validate_labels(meta.get("labels") or {}, path.child("labels"))
    errors += validate_annotations(meta.get("annotations") or {}, path.child("annotations"))
    spec = template.get("spec") or {}
    errors += check_pod_spec(spec, path.child("spec"))
    if spec.get("ephemeralContainers"):
        text = "ephemeral containers not allowed in pod template"
        errors.append(field.forbidden(path.child("spec", "ephemeralContainers"), text))
    policy = spec.get("restartPolicy")
    if policy in RESTART_POLICIES and policy not in restart:
        errors.append(field.not_supported(path.child("spec", "restartPolicy"), policy, restart))
    return errors


def _check_dns(spec: JSONObject, path: Path) -> list[FieldError]:
    policy, config = spec.get("dnsPolicy"), spec.get("dnsConfig") or {}
    errors = checks.one_of(policy, _DNS_POLICIES, path.child("dnsPolicy"))
    where = path.child("dnsConfig")
    servers, searches = config.get("nameservers") or [], config.get("searches") or []
    if policy == "None" and not servers:
        text = "must provide at least one DNS nameserver when `dnsPolicy` is None"
        errors.append(field.required(where.child("nameservers") if config else where, text))
    if len(servers) > _NAMESERVERS:
        text = f"must not have more than {_NAMESERVERS} nameservers"
        errors.append(field.invalid(where.child("nameservers"), servers, text))
    for i, server in enumerate(servers):
        errors += checks.ip_address(server, where.child("nameservers").index(i))
    if len(searches) > _SEARCHES:
        text = f"must not have more than {_SEARCHES} search paths"
        errors.append(field.invalid(where.child("searches"), searches, text))
    return errors


def _check_names(spec: JSONObject, path: Path) -> list[FieldError]:
    errors: list[FieldError] = []
    for name in ("nodeName", "serviceAccountName", "priorityClassName", "runtimeClassName"):
        errors += checks.subdomain(spec[name], path.child(name)) if spec.get(name) else []
    for name in ("hostname", "subdomain"):
        errors += checks.label(spec[name], path.child(name)) if spec.get(name) else []
    for entry, where in checks.items(spec, "schedulingGates", path):
        gate = entry.get("name") or ""
        errors += invalid_each(where, gate, qualified_name(gate))
    return errors


def _every_container(spec: JSONObject, path: Path) -> list[tuple[JSONObject, Path]]:
    keys = ("initContainers", "containers", "ephemeralContainers")
    return [row for key in keys for row in checks.items(spec, key, path)]


def _check_host_users(spec: JSONObject, path: Path) -> list[FieldError]:
    if spec.get("hostUsers") is False:
        names = {"hostNetwork": "hostNetwork", "hostPID": "HostPID", "hostIPC": "HostIPC"}  # as Kubernetes spells them
        return [
            field.forbidden(path.child(name), "when `hostUsers` is false")
            for key, name in names.items()
            if spec.get(key)
        ]
    return [
        field.invalid(
            where.child("securityContext", "procMount"), "Unmasked", "`hostUsers` must be false to use `Unmasked`"
        )
        for container, where in _every_container(spec, path)
        if (container.get("securityContext") or {}).get("procMount") == "Unmasked"
    ]


def _check_env_files(spec: JSONObject, path: Path) -> list[FieldError]:
    errors: list[FieldError] = []
    volumes = {one.get("name"): one for one, _ in checks.items(spec, "volumes", path)}
    for container, place in _every_container(spec, path):
        for entry, row in checks.items(container, "env", place):
            if name := ((entry.get("valueFrom") or {}).get("fileKeyRef") or {}).get("volumeName"):
                where = row.child("valueFrom", "fileKeyRef", "volumeName")
                if name not in volumes:
                    errors.append(field.not_found(where, name))
                elif "emptyDir" not in volumes[name]:
                    errors.append(field.invalid(where, name, "referenced volume must be of type emptyDir"))
    return errors


def _check_security(spec: JSONObject, path: Path) -> list[FieldError]:
    errors: list[FieldError] = []
    if spec.get("hostPID") and spec.get("shareProcessNamespace"):
        text = "ShareProcessNamespace and HostPID cannot both be enabled"
        errors.append(field.invalid(path.child("shareProcessNamespace"), True, text))
    if not (context := spec.get("securityContext")):
        return errors
    errors += check_ids(context, ("runAsUser", "runAsGroup", "fsGroup"), path.child("securityContext"))
    errors += check_seccomp(context.get("seccompProfile"), path.child("securityContext", "seccompProfile"))
    errors += check_apparmor(context.get("appArmorProfile"), path.child("securityContext", "appArmorProfile"))
    where = path.child("securityContext", "supplementalGroupsPolicy")
    errors += checks.one_of(context.get("supplementalGroupsPolicy"), ("Merge", "Strict"), where, required=False)
    return errors + _check_sysctls(context, path.child("securityContext"))


def _check_sysctls(context: JSONObject, path: Path) -> list[FieldError]:
    errors: list[FieldError] = []
    seen: set[str] = set()
    for entry, where in checks.items(context, "sysctls", path):
        name = entry.get("name") or ""
        if not name:
            errors.append(field.required(where.child("name"), ""))
        elif len(name) > _SYSCTL_LENGTH or not re.fullmatch(_SYSCTL, name):
            text = f"must have at most {_SYSCTL_LENGTH} characters and match regex {_SYSCTL}"
            errors.append(field.invalid(where.child("name"), name, text))
        elif name in seen:
            errors.append(field.duplicate(where.child("name"), name))
        seen.add(name)
    return errors
