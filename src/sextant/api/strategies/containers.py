"""Container validation: names, images, ports, environment, mounts, probes, resources, security context."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from sextant.api.strategies import checks
from sextant.api.strategies.resources import check_requirements
from sextant.apimachinery import field
from sextant.apimachinery.validation import (
    config_map_key,
    dns1123_label,
    env_var_name,
    invalid_each,
    port_name,
    port_number,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from sextant.apimachinery.field import FieldError, Path
    from sextant.foundation.jsonio import JSONObject

_PULL_POLICIES = ("Always", "IfNotPresent", "Never")
_MESSAGE_POLICIES = ("FallbackToLogsOnError", "File")
_PROFILE_TYPES = ("Localhost", "RuntimeDefault", "Unconfined")
_RESTART_POLICIES = ("Always", "Never", "OnFailure")
_HANDLERS = ("exec", "httpGet", "tcpSocket", "grpc")
_LIFECYCLE_HANDLERS = ("exec", "httpGet", "tcpSocket", "sleep")
_PROBES = ("livenessProbe", "readinessProbe", "startupProbe")
_PROBE_NUMBERS = ("initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold")
_ENV_SOURCES = ("fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef")
_ENV_FIELDS = (
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
)
_RESOURCE_FIELDS = tuple(
    f"{kind}.{name}" for kind in ("limits", "requests") for name in ("cpu", "ephemeral-storage", "memory")
)
_HEADER_NAME = re.compile("[-A-Za-z0-9]+")
_HEADER_TEXT = "a valid HTTP header must consist of alphanumeric characters or '-'"
_ENV_SOURCE_TEXT = "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef` or `secretKeyRef`"
_ESCALATION_TEXT = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true"


def check_containers(spec: JSONObject, volumes: set[str], path: Path) -> list[FieldError]:
    """Check all containers and init containers of a pod spec whose volumes are named `volumes`."""
    errors: list[FieldError] = []
    if not spec.get("containers"):
        errors.append(field.required(path.child("containers"), ""))
    rows = [*checks.items(spec, "containers", path), *checks.items(spec, "initContainers", path)]
    errors += checks.duplicates((where.child("name"), entry["name"]) for entry, where in rows if entry.get("name"))
    for entry, where in checks.items(spec, "containers", path):
        errors += _check_container(entry, volumes, where)
        errors += _check_running(entry, spec, where)
    for entry, where in checks.items(spec, "initContainers", path):
        errors += _check_container(entry, volumes, where)
        errors += _check_init(entry, spec, where)
    return errors + _check_host_ports(spec, path)


def check_ephemeral(spec: JSONObject, volumes: set[str], path: Path) -> list[FieldError]:
    errors: list[FieldError] = []
    names = {c.get("name") for name in ("containers", "initContainers") for c in spec.get(name) or []}
    targets = frozenset(names)
    for entry, where in checks.items(spec, "ephemeralContainers", path):
        errors += _check_container(entry, volumes, where)
        name = entry.get("name")
        if name and name in names:
            errors.append(field.duplicate(where.child("name"), name))
        names.add(name)
        if (target := entry.get("targetContainerName")) and target not in targets:
            errors.append(field.not_found(where.child("targetContainerName"), target))
        errors += [
            field.forbidden(place.child(key), "cannot be set for an Ephemeral Container")
            for mount, place in checks.items(entry, "volumeMounts", where)
            for key in ("subPath", "subPathExpr")
            if mount.get(key)
        ]
        forbidden = ("ports", *_PROBES, "lifecycle")
        errors += [
            field.forbidden(where.child(name), "cannot be set for an Ephemeral Container")
            for name in forbidden
            if entry.get(name)
        ]
    return errors


def _check_container(container: JSONObject, volumes: set[str], path: Path) -> list[FieldError]:
    name, image = container.get("name") or "", container.get("image") or ""
    errors = invalid_each(path.child("name"), name, dns1123_label(name)) if name else checks.present({}, ["name"], path)
    if not image:
        errors.append(field.required(path.child("image"), ""))
    elif image != image.strip():
        errors.append(field.invalid(path.child("image"), image, "must not have leading or trailing whitespace"))
    policy = container.get("terminationMessagePolicy")
    errors += checks.one_of(policy, _MESSAGE_POLICIES, path.child("terminationMessagePolicy"))
    errors += _check_ports(container, path)
    errors += _check_env(container, path)
    errors += _check_mounts(container, volumes, path)
    errors += checks.one_of(container.get("imagePullPolicy"), _PULL_POLICIES, path.child("imagePullPolicy"))
    errors += check_requirements(container.get("resources") or {}, path.child("resources"))
    errors += checks.one_of(
        container.get("restartPolicy"), _RESTART_POLICIES, path.child("restartPolicy"), required=False
    )
    return errors + _check_security(container.get("securityContext") or {}, path.child("securityContext"))


def _check_running(container: JSONObject, spec: JSONObject, path: Path) -> list[FieldError]:
    errors = _check_lifecycle(container, spec, path)
    errors += _check_resize_policy(container, spec, path)
    for name in _PROBES:
        if container.get(name):
            errors += check_probe(container[name], name, path.child(name))
    return errors


def _check_init(container: JSONObject, spec: JSONObject, path: Path) -> list[FieldError]:
    if container.get("restartPolicy") == "Always":
        return _check_running(container, spec, path)
    text = "may not be set for init containers without restartPolicy=Always"
    return [field.forbidden(path.child(name), text) for name in ("lifecycle", *_PROBES) if container.get(name)]


def _check_ports(container: JSONObject, path: Path) -> list[FieldError]:
    errors: list[FieldError] = []
    names: set[str] = set()
    for entry, where in checks.items(container, "ports", path):
        name = entry.get("name")
        if name:
            problems = port_name(name)
            errors += invalid_each(where.child("name"), name, problems)
            if not problems and name in names:
                errors.append(field.duplicate(where.child("name"), name))
            names.add(name)
        number = entry.get("containerPort") or 0
        if number == 0:
            errors.append(field.required(where.child("containerPort"), ""))
        else:
            errors += invalid_each(where.child("containerPort"), number, port_number(number))
        if entry.get("hostPort"):
            errors += checks.port(entry["hostPort"], where.child("hostPort"))
        if entry.get("hostIP"):
            errors += checks.ip_address(entry["hostIP"], where.child("hostIP"))
        errors += checks.one_of(entry.get("protocol"), checks.PROTOCOLS, where.child("protocol"))
    return errors


def _check_host_ports(spec: JSONObject, path: Path) -> list[FieldError]:
    errors: list[FieldError] = []
    seen: set[str] = set()
    for container, where in checks.items(spec, "containers", path):
        for entry, place in checks.items(container, "ports", where):
            host = entry.get("hostPort") or 0
            # Pods have got their host ports by default; a template may leave them to its pods.
            if spec.get("hostNetwork") and host not in (0, entry.get("containerPort")):
                text = "must match `containerPort` when `hostNetwork` is true"
                errors.append(field.invalid(place.child("hostPort"), host, text))
            key = f"{entry.get('protocol')}/{entry.get('hostIP') or ''}/{host}"
            if host and key in seen:
                errors.append(field.duplicate(place.child("hostPort"), key))
            seen.add(key)
    return errors


def _check_env(container: JSONObject, path: Path) -> list[FieldError]:
    errors: list[FieldError] = []
    for entry, where in checks.items(container, "env", path):
        name = entry.get("name") or ""
        if name:
            errors += invalid_each(where.child("name"), name, env_var_name(name))
        else:
            errors.append(field.required(where.child("name"), ""))
        if "valueFrom" in entry:
            errors += _check_env_source(entry, where.child("valueFrom"))
    for entry, where in checks.items(container, "envFrom", path):
        errors += _check_env_from(entry, where)
    return errors


def _check_env_source(entry: JSONObject, path: Path) -> list[FieldError]:
    source = entry["valueFrom"] or {}
    found = [name for name in _ENV_SOURCES if source.get(name)]
    if not found:
        return [field.invalid(path, "", _ENV_SOURCE_TEXT)]
    errors = []
    if entry.get("value"):
        errors.append(field.invalid(path, "", "may not be specified when `value` is not empty"))
    if len(found) > 1:
        errors.append(field.invalid(path, "", "may not have more than one field specified at a time"))
    for name in found:
        reference, where = source[name], path.child(name)
        if name in ("configMapKeyRef", "secretKeyRef"):
            errors += _check_key_reference(reference, where)
        elif name == "fieldRef":
            errors += check_field_reference(reference, _ENV_FIELDS, where)
        elif name == "resourceFieldRef":
            errors += check_resource_reference(reference, where)
        elif name == "fileKeyRef":
            errors += checks.present(reference, ["key", "volumeName", "path"], where)
            errors += relative_path(reference.get("path") or "", where.child("path"))
    return errors


def _check_key_reference(reference: JSONObject, path: Path) -> list[FieldError]:
    errors = checks.subdomain(reference.get("name"), path.child("name"))
    key = reference.get("key") or ""
    if not key:
        return [*errors, field.required(path.child("key"), "")]
    return errors + invalid_each(path.child("key"), key, config_map_key(key))


def check_field_reference(reference: JSONObject, allowed: tuple[str, ...], path: Path) -> list[FieldError]:
    """Validate a downward API ``fieldRef``. Its path must be in ``allowed``, or name one annotation or label by key."""
    found = reference.get("fieldPath") or ""
    if not found:
        return [field.required(path.child("fieldPath"), "")]
    if found.startswith(("metadata.annotations['", "metadata.labels['")) and found.endswith("']"):
        return []
    return [] if found in allowed else [field.not_supported(path.child("fieldPath"), found, allowed)]


def check_resource_reference(reference: JSONObject, path: Path) -> list[FieldError]:
    """Check a downward API reference to a container's limit or request."""
    resource = reference.get("resource") or ""
    if resource.startswith(("limits.hugepages-", "requests.hugepages-")):
        return []
    return checks.one_of(resource, _RESOURCE_FIELDS, path.child("resource"))


def _check_env_from(entry: JSONObject, path: Path) -> list[FieldError]:
    found = [name for name in ("configMapRef", "secretRef") if entry.get(name) is not None]
    if not found:
        return [field.invalid(path, "", "must specify one of: `configMapRef` or `secretRef`")]
    errors: list[FieldError] = []
    if len(found) > 1:
        errors.append(field.invalid(path, "", "may not have more than one field specified at a time"))
    for name in found:
        # As upstream, the name is checked as a prefix, which may end in a dash.
        errors += checks.subdomain(re.sub("(?<=.)-$", "a", entry[name].get("name") or ""), path.child(name, "name"))
    if prefix := entry.get("prefix"):
        errors += invalid_each(path.child("prefix"), prefix, env_var_name(prefix))
    return errors


def _check_mounts(container: JSONObject, volumes: set[str], path: Path) -> list[FieldError]:
    errors: list[FieldError] = []
    paths: set[str] = set()
    for entry, where in checks.items(container, "volumeMounts", path):
        errors += _check_mount(entry, volumes, paths, where)
        errors += _check_submounts(entry, container, where)
        paths.add(entry.get("mountPath") or "")
    for entry, where in checks.items(container, "volumeDevices", path):
        errors += checks.present(entry, ["name", "devicePath"], where)
        if entry.get("name") and entry["name"] not in volumes:
            errors.append(field.not_found(where.child("name"), entry["name"]))
    return errors


def _check_mount(entry: JSONObject, volumes: set[str], paths: set[str], path: Path) -> list[FieldError]:
    errors: list[FieldError] = []
    name, mount = entry.get("name") or "", entry.get("mountPath") or ""
    if not name:
        errors.append(field.required(path.child("name"), ""))
    elif name not in volumes:
        errors.append(field.not_found(path.child("name"), name))
    if not mount:
        errors.append(field.required(path.child("mountPath"), ""))
    if mount in paths:
        errors.append(field.invalid(path.child("mountPath"), mount, "must be unique"))
    if entry.get("subPath"):
        errors += relative_path(entry["subPath"], path.child("subPath"))
    if entry.get("subPathExpr"):
        if entry.get("subPath"):
            text = "subPathExpr and subPath are mutually exclusive"
            errors.append(field.invalid(path.child("subPathExpr"), entry["subPathExpr"], text))
        errors += relative_path(entry["subPathExpr"], path.child("subPathExpr"))
    return errors


def _check_submounts(mount: JSONObject, container: JSONObject, path: Path) -> list[FieldError]:
    propagation, where = mount.get("mountPropagation", "None"), path.child("mountPropagation")
    errors = checks.one_of(propagation, ("Bidirectional", "HostToContainer", "None"), where, required=False)
    if propagation == "Bidirectional" and not (container.get("securityContext") or {}).get("privileged"):
        errors.append(
            field.forbidden(where, "Bidirectional mount propagation is available only to privileged containers")
        )
    recursion, where = mount.get("recursiveReadOnly"), path.child("recursiveReadOnly")
    errors += checks.one_of(recursion, ("Disabled", "Enabled", "IfPossible"), where, required=False)
    if recursion in ("Enabled", "IfPossible"):
        if not mount.get("readOnly"):
            errors.append(field.forbidden(where, "may only be specified when readOnly is true"))
        if propagation != "None":
            errors.append(
                field.forbidden(where, "may only be specified when mountPropagation is None or not specified")
            )
    return errors


def relative_path(value: str, path: Path) -> list[FieldError]:
    errors: list[FieldError] = []
    if value.startswith("/"):
        errors.append(field.invalid(path, value, "must be a relative path"))
    if ".." in value.split("/"):
        errors.append(field.invalid(path, value, "must not contain '..'"))
    return errors


def _check_resize_policy(container: JSONObject, spec: JSONObject, path: Path) -> list[FieldError]:
    policies = checks.items(container, "resizePolicy", path)
    if not policies:
        return []
    errors = checks.duplicates((where, policy.get("resourceName")) for policy, where in policies)
    where = path.child("resizePolicy")
    for policy, _ in policies:
        errors += checks.one_of(policy.get("resourceName"), ("cpu", "memory"), where)
        errors += checks.one_of(policy.get("restartPolicy"), ("NotRequired", "RestartContainer"), where)
        if spec.get("restartPolicy") == "Never" and policy.get("restartPolicy") == "RestartContainer":
            text = "must be 'NotRequired' when pod `restartPolicy` is 'Never'"
            errors.append(field.invalid(where, "RestartContainer", text))
    return errors


def _check_lifecycle(container: JSONObject, spec: JSONObject, path: Path) -> list[FieldError]:
    errors: list[FieldError] = []
    for name, handler in (container.get("lifecycle") or {}).items():
        if isinstance(handler, dict):
            errors += _check_handler(handler, _LIFECYCLE_HANDLERS, path.child("lifecycle", name))
            seconds, grace = (handler.get("sleep") or {}).get("seconds"), spec.get("terminationGracePeriodSeconds")
            if seconds is not None and grace is not None and not 0 <= seconds <= grace:
                text = f"must be non-negative and less than terminationGracePeriodSeconds ({grace})"
                errors.append(field.invalid(path.child("lifecycle", name, "sleep"), seconds, text))
    return errors


def check_probe(probe: JSONObject, kind: str, path: Path) -> list[FieldError]:
    errors = _check_handler(probe, _HANDLERS, path)
    errors += checks.not_negative(probe, _PROBE_NUMBERS, path)
    threshold = probe.get("successThreshold", 1)
    if kind != "readinessProbe" and threshold != 1:
        errors.append(field.invalid(path.child("successThreshold"), threshold, "must be 1"))
    grace = probe.get("terminationGracePeriodSeconds")
    if grace is not None:
        where = path.child("terminationGracePeriodSeconds")
        if kind == "readinessProbe":
            errors.append(field.invalid(where, grace, "must not be set for readinessProbes"))
        elif grace <= 0:
            errors.append(field.invalid(where, grace, "must be greater than 0"))
    return errors


def _check_handler(handler: JSONObject, allowed: Iterable[str], path: Path) -> list[FieldError]:
    found = [name for name in allowed if handler.get(name) is not None]
    if not found:
        return [field.required(path, "must specify a handler type")]
    errors: list[FieldError] = [
        field.forbidden(path.child(name), "may not specify more than 1 handler type") for name in found[1:]
    ]
    return errors + _check_one_handler(found[0], handler[found[0]], path.child(found[0]))


def _check_one_handler(kind: str, handler: JSONObject, path: Path) -> list[FieldError]:
    match kind:
        case "exec":
            return checks.present(handler, ["command"], path)
        case "httpGet":
            errors = checks.present(handler, ["path"], path)
            errors += checks.port_or_name(handler.get("port"), path.child("port"))
            for header in handler.get("httpHeaders") or ():
                if not _HEADER_NAME.fullmatch(name := header.get("name") or ""):
                    errors.append(field.invalid(path.child("httpHeaders"), name, _HEADER_TEXT))
            return errors + checks.one_of(handler.get("scheme"), ("HTTP", "HTTPS"), path.child("scheme"))
        case "tcpSocket":
            return checks.port_or_name(handler.get("port"), path.child("port"))
        case "grpc":
            return checks.port(handler.get("port"), path.child("port"))
    return []


def _check_security(context: JSONObject, path: Path) -> list[FieldError]:
    if not context:
        return []
    errors = check_ids(context, ("runAsUser", "runAsGroup"), path)
    errors += check_seccomp(context.get("seccompProfile"), path.child("seccompProfile"))
    errors += check_apparmor(context.get("appArmorProfile"), path.child("appArmorProfile"))
    errors += checks.one_of(context.get("procMount"), ("Default", "Unmasked"), path.child("procMount"), required=False)
    if context.get("allowPrivilegeEscalation") is False:
        if context.get("privileged"):
            errors.append(field.invalid(path, context, _ESCALATION_TEXT))
        if "CAP_SYS_ADMIN" in ((context.get("capabilities") or {}).get("add") or []):
            text = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN"
            errors.append(field.invalid(path, context, text))
    return errors


def check_seccomp(profile: JSONObject | None, path: Path) -> list[FieldError]:
    """Validate a seccomp profile. A localhost profile must be a path below the node's profile directory."""
    if not profile:
        return []
    where, name = path.child("localhostProfile"), profile.get("localhostProfile")
    errors = checks.one_of(profile.get("type"), _PROFILE_TYPES, path.child("type"))
    if profile.get("type") != "Localhost":
        text = "can only be set when seccomp type is Localhost"
        return errors + ([field.invalid(where, name, text)] if name else [])
    if not name:
        return [*errors, field.required(where, "must be set when seccomp type is Localhost")]
    if name.startswith("/"):
        errors.append(field.invalid(where, name, "must be a relative path"))
    if ".." in name.split("/"):
        errors.append(field.invalid(where, name, "must not contain '..'"))
    return errors


def check_apparmor(profile: JSONObject | None, path: Path) -> list[FieldError]:
    if profile is None:
        return []
    kind, where, name = profile.get("type"), path.child("localhostProfile"), profile.get("localhostProfile")
    if not kind:
        return [field.required(path.child("type"), "type is required when appArmorProfile is set")]
    if kind not in _PROFILE_TYPES:
        return [field.not_supported(path.child("type"), kind, _PROFILE_TYPES)]
    if kind != "Localhost":
        return [] if name is None else [field.invalid(where, name, "can only be set when AppArmor type is Localhost")]
    if not name:
        return [field.required(where, "must be set when AppArmor type is Localhost")]
    return [] if name == name.strip() else [field.invalid(where, name, "must not be padded with whitespace")]


def check_ids(context: JSONObject, names: Iterable[str], path: Path) -> list[FieldError]:
    text = "must be between 0 and 2147483647, inclusive"
    values: list[tuple[str, Any]] = [(name, context.get(name)) for name in names]
    return [
        field.invalid(path.child(name), value, text)
        for name, value in values
        if isinstance(value, int) and not 0 <= value <= 2**31 - 1
    ]
