"""Validation of security contexts, of the rules of each operating system, and of the profile annotations."""

import re
from collections.abc import Iterator

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.declarative import (
    SUBDOMAIN,
    UNIX_ID,
    Required,
    each,
    enum,
    forbidden,
    struct,
    text,
)

APPARMOR_PREFIX = "container.apparmor.security.beta.kubernetes.io/"
SECCOMP_POD = "seccomp.security.alpha.kubernetes.io/pod"
SECCOMP_PREFIX = "container.seccomp.security.alpha.kubernetes.io/"
_PROFILE_TYPES = ("Localhost", "RuntimeDefault", "Unconfined")
_APPARMOR_TYPES = {"runtime/default": "RuntimeDefault", "unconfined": "Unconfined"}
_SECCOMP_TYPES = {**_APPARMOR_TYPES, "docker/default": "RuntimeDefault"}
_MAX_APPARMOR_PROFILE, _MAX_SYSCTL, _MAX_CREDENTIAL_SPEC = 4095, 253, 64 * 1024
_SYSCTL = "^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$"
_HOST_SYSCTLS = {
    "hostNetwork": re.compile(r"net[./].*"),
    "hostIPC": re.compile(r"kernel[./](sem|shm(all|max|mni|_rmid_forced)?|msg(max|mnb|mni)?)|fs[./]mqueue[./].*"),
}
_DNS_LABEL = "[a-zA-Z0-9](?:[a-zA-Z0-9-]{0,61}[a-zA-Z0-9])?"
_WINDOWS_DOMAIN = re.compile(rf'[^\\/:*?"<>|.][^\\/:*?"<>|]{{0,14}}|{_DNS_LABEL}(?:\.{_DNS_LABEL})*')
_NOT_ON_WINDOWS = forbidden("cannot be set for a windows pod")
_LINUX_SETTINGS = (
    *("appArmorProfile", "seLinuxOptions", "seccompProfile", "fsGroup", "fsGroupChangePolicy", "sysctls"),
    *("capabilities", "readOnlyRootFilesystem", "privileged", "allowPrivilegeEscalation", "procMount"),
    *("runAsUser", "runAsGroup", "supplementalGroups", "supplementalGroupsPolicy", "seLinuxChangePolicy"),
)
_WINDOWS_CONTEXT = struct(**dict.fromkeys(_LINUX_SETTINGS, _NOT_ON_WINDOWS))
_WINDOWS_POD = struct(**dict.fromkeys(("hostUsers", "hostPID", "hostIPC", "shareProcessNamespace"), _NOT_ON_WINDOWS))
_LINUX_CONTEXT = struct(windowsOptions=forbidden("windows options cannot be set for a linux pod"))


def every_container(spec: JSONObject, path: Path) -> list[tuple[JSONObject, Path]]:
    keys = ("initContainers", "containers", "ephemeralContainers")
    return [row for key in keys if key in spec for row in checks.items(spec, key, path)]


def no_backsteps(value: str, path: Path) -> list[FieldError]:
    return [field.invalid(path, value, "must not contain '..'")] if ".." in value.split("/") else []


def relative_path(value: str, path: Path) -> list[FieldError]:
    errors = [field.invalid(path, value, "must be a relative path")] if value.startswith("/") else []
    return errors + no_backsteps(value, path)


def check_seccomp(profile: JSONObject | None, path: Path) -> list[FieldError]:
    """Validate a seccomp profile. A localhost profile must be a path below the node's profile directory."""
    if profile is None:
        return []
    where, name = path.child("localhostProfile"), profile.get("localhostProfile")
    errors = checks.one_of(profile.get("type"), _PROFILE_TYPES, path.child("type"))
    if profile.get("type") != "Localhost":
        detail = "can only be set when seccomp type is Localhost"
        return errors if name is None else [*errors, field.invalid(where, name, detail)]
    if name is None:
        return [field.required(where, "must be set when seccomp type is Localhost")]
    return relative_path(name, where)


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
    errors = [] if name == name.strip() else [field.invalid(where, name, "must not be padded with whitespace")]
    return [*errors, field.too_long(where, "", _MAX_APPARMOR_PROFILE)] if len(name) > _MAX_APPARMOR_PROFILE else errors


def _user_name_problems(name: str) -> list[str]:
    domain, backslash, user = name.rpartition("\\")
    problems = {
        " cannot be an empty string": not name,
        " cannot contain control characters": re.search("[\0-\x1f\x7f]", name),
        " cannot contain more than one backslash": "\\" in domain,
        "'s Domain length must be under 256 characters": len(domain) >= 256,
        "'s Domain doesn't match the NetBios nor the DNS format": backslash and not _WINDOWS_DOMAIN.fullmatch(domain),
        "'s User cannot be empty": name and not user,
        "'s User length must not be longer than 104 characters": len(user) > 104,
        "'s User cannot contain only periods or spaces": re.fullmatch("[. ]+", user),
        "'s User cannot contain the following characters: \"/\\:;|=,+*?<>@[]": re.search(r'["/:;|=,+*?<>@\[\]]', user),
    }
    return [f"runAsUserName{problem}" for problem, holds in problems.items() if holds]


def _credential_problems(spec: str) -> list[str]:
    if not spec:
        return ["gmsaCredentialSpec cannot be an empty string"]
    return ["gmsaCredentialSpec size must be under 64 KiB"] if len(spec) > _MAX_CREDENTIAL_SPEC else []


def _check_escalation(context: JSONObject, path: Path) -> Iterator[FieldError]:
    if context.get("allowPrivilegeEscalation") is False:
        if context.get("privileged"):
            yield field.invalid(
                path, context, "cannot set `allowPrivilegeEscalation` to false and `privileged` to true"
            )
        if "CAP_SYS_ADMIN" in ((context.get("capabilities") or {}).get("add") or ()):
            detail = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN"
            yield field.invalid(path, context, detail)


def _sysctl_problems(name: str) -> list[str]:
    if len(name) <= _MAX_SYSCTL and re.fullmatch(_SYSCTL, name):
        return []
    return [f"must have at most {_MAX_SYSCTL} characters and match regex {_SYSCTL}"]


_SHARED_SETTINGS = {
    "runAsUser": UNIX_ID,
    "runAsGroup": UNIX_ID,
    "seccompProfile": check_seccomp,
    "appArmorProfile": check_apparmor,
    "windowsOptions": struct(
        gmsaCredentialSpecName=SUBDOMAIN,
        gmsaCredentialSpec=text(_credential_problems),
        runAsUserName=text(_user_name_problems),
    ),
}
CONTAINER_CONTEXT = struct(_check_escalation, procMount=enum("Default", "Unmasked"), **_SHARED_SETTINGS)
_POD_CONTEXT = struct(
    fsGroup=UNIX_ID,
    supplementalGroups=each(UNIX_ID),
    sysctls=each(struct(name=Required(text(_sysctl_problems)))),
    fsGroupChangePolicy=enum("Always", "OnRootMismatch"),
    supplementalGroupsPolicy=enum("Merge", "Strict"),
    seLinuxChangePolicy=enum("MountOption", "Recursive"),
    **_SHARED_SETTINGS,
)


def check_pod_security(spec: JSONObject, path: Path) -> Iterator[FieldError]:
    """Check a pod's own security context, and what it and its operating system allow its containers."""
    if spec.get("hostPID") and spec.get("shareProcessNamespace"):
        detail = "ShareProcessNamespace and HostPID cannot both be enabled"
        yield field.invalid(path.child("shareProcessNamespace"), value=True, detail=detail)
    if context := spec.get("securityContext"):
        yield from _POD_CONTEXT(context, path.child("securityContext"))
        yield from _check_sysctl_names(spec, checks.items(context, "sysctls", path.child("securityContext")))
    system = (spec.get("os") or {}).get("name")
    if system == "windows":
        yield from _WINDOWS_POD(spec, path)
    containers = every_container(spec, path)
    contexts = [
        (holder["securityContext"], where)
        for holder, where in [(spec, path), *containers]
        if holder.get("securityContext")
    ]
    if rule := {"linux": _LINUX_CONTEXT, "windows": _WINDOWS_CONTEXT}.get(system or ""):
        yield from (error for context, where in contexts for error in rule(context, where.child("securityContext")))
    if any("windowsOptions" in context for context, _ in contexts):
        yield from _check_host_process(spec, containers, path)


def _check_sysctl_names(spec: JSONObject, sysctls: list[tuple[JSONObject, Path]]) -> Iterator[FieldError]:
    names = [(where.child("name"), sysctl["name"]) for sysctl, where in sysctls if sysctl.get("name")]
    yield from checks.duplicates(names)
    for where, name in names:
        for shared, pattern in _HOST_SYSCTLS.items():
            if spec.get(shared) and pattern.fullmatch(name):
                yield field.invalid(where, name, f"may not be specified when '{shared}' is true")


def _host_process(holder: JSONObject) -> bool | None:
    return ((holder.get("securityContext") or {}).get("windowsOptions") or {}).get("hostProcess")


def _check_host_process(
    spec: JSONObject, containers: list[tuple[JSONObject, Path]], path: Path
) -> Iterator[FieldError]:
    default, effective = _host_process(spec), []
    for container, where in containers:
        own = _host_process(container)
        effective.append(default if own is None else own)
        if {default, own} == {True, False}:
            detail = f"pod hostProcess value must be identical if both are specified, was {str(default).lower()}"
            yield field.invalid(where.child("securityContext", "windowsOptions", "hostProcess"), own, detail)
    if any(effective) and not all(effective):
        detail = "If pod contains any hostProcess containers then all containers must be HostProcess containers"
        yield field.invalid(path, "", detail)
    if any(effective) and not spec.get("hostNetwork"):
        detail = "hostNetwork must be true if pod contains any hostProcess containers"
        yield field.invalid(path.child("hostNetwork"), value=False, detail=detail)


def profile_of(annotation: str, *, is_seccomp: bool = False) -> JSONObject | None:
    """Return the AppArmor or seccomp profile that a deprecated annotation stands for, if any."""
    if annotation.startswith("localhost/"):
        return {"type": "Localhost", "localhostProfile": annotation.removeprefix("localhost/")}
    kind = (_SECCOMP_TYPES if is_seccomp else _APPARMOR_TYPES).get(annotation)
    return {"type": kind} if kind else None


def own_profile(holder: JSONObject, name: str) -> JSONObject | None:
    return (holder.get("securityContext") or {}).get(name)


def check_profile_annotations(annotations: dict[str, str], spec: JSONObject, path: Path) -> Iterator[FieldError]:
    for key, value in annotations.items():
        if key == SECCOMP_POD or key.startswith(SECCOMP_PREFIX):
            if (profile := profile_of(value, is_seccomp=True)) is None:
                yield field.invalid(path.child(key), value, "must be a valid seccomp profile")
            else:
                yield from relative_path(profile.get("localhostProfile", ""), path.child(key))
        elif key.startswith(APPARMOR_PREFIX):
            name = key.removeprefix(APPARMOR_PREFIX)
            if all(container.get("name") != name for container, _ in every_container(spec, path)):
                yield field.invalid(path.key(key), name, "container not found")
            if value and profile_of(value) is None:
                yield field.invalid(path.key(key), value, f"invalid AppArmor profile name: {quote(value)}")


def has_profile_annotations(annotations: dict[str, str]) -> bool:
    return any(key.startswith((SECCOMP_POD, SECCOMP_PREFIX, APPARMOR_PREFIX)) for key in annotations)


def check_profiles_agree(annotations: dict[str, str], spec: JSONObject, path: Path) -> Iterator[FieldError]:
    """Check that the deprecated annotations say the same as the profile fields of the pod spec at ``path``."""
    if not has_profile_annotations(annotations):
        return
    pairs = [(SECCOMP_POD, "seccompProfile", own_profile(spec, "seccompProfile"), path)]
    for container, where in every_container(spec, path):
        name = container.get("name")
        apparmor = own_profile(container, "appArmorProfile") or own_profile(spec, "appArmorProfile")
        pairs.append((f"{SECCOMP_PREFIX}{name}", "seccompProfile", own_profile(container, "seccompProfile"), where))
        pairs.append((f"{APPARMOR_PREFIX}{name}", "appArmorProfile", apparmor, where))
    for key, name, profile, where in pairs:
        if key not in annotations or profile is None:
            continue
        told, word = profile_of(annotations[key], is_seccomp=name == "seccompProfile") or {}, name[:-7].lower()
        for part, noun in (("type", "type"), ("localhostProfile", "profile")):
            if told.get(part) != profile.get(part):
                detail = f"{word} {noun} in annotation and field must match"
                yield field.forbidden(where.child("securityContext", name, part), detail)
                break
