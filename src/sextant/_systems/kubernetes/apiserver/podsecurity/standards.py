"""The Pod Security Standards in each of their versions."""

from collections.abc import Callable, Iterator

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._systems.kubernetes.apiserver.podsecurity.pod import Pod, Violation, at, named, plural, quoted, using, who

type Violations = Iterator[Violation]
LEVELS = ("privileged", "baseline", "restricted")
_PROFILES = ("RuntimeDefault", "Localhost")
_DEFAULT_CAPABILITIES = frozenset(
    {"AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE"}
    | {"SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT"}
)
_SAFE_VOLUMES = frozenset(
    {
        "configMap",
        "csi",
        "downwardAPI",
        "emptyDir",
        "ephemeral",
        "image",
        "persistentVolumeClaim",
        "projected",
        "secret",
    }
)
_HANDLERS = ("livenessProbe", "readinessProbe", "startupProbe", "lifecycle.postStart", "lifecycle.preStop")
_HANDLER_HOSTS = [f"{handler}.{action}.host" for handler in _HANDLERS for action in ("httpGet", "tcpSocket")]
# What is allowed, and from which minor version on.
_SELINUX_TYPES = {"": 0, "container_t": 0, "container_init_t": 0, "container_kvm_t": 0, "container_engine_t": 31}
SAFE_SYSCTLS = {
    "kernel.shm_rmid_forced": 0,
    "net.ipv4.ip_local_port_range": 0,
    "net.ipv4.tcp_syncookies": 0,
    "net.ipv4.ping_group_range": 0,
    "net.ipv4.ip_unprivileged_port_start": 0,
    "net.ipv4.ip_local_reserved_ports": 27,
    "net.ipv4.tcp_keepalive_time": 29,
    "net.ipv4.tcp_fin_timeout": 29,
    "net.ipv4.tcp_keepalive_intvl": 29,
    "net.ipv4.tcp_keepalive_probes": 29,
    "net.ipv4.tcp_rmem": 32,
    "net.ipv4.tcp_wmem": 32,
    "net.ipv4.tcp_slow_start_after_idle": 37,
    "net.ipv4.tcp_notsent_lowat": 37,
}


def violations(pod: Pod, level: str) -> list[Violation]:
    if level == "privileged":
        return []
    stricter = {
        check: replaced for check, since, replaced in _RESTRICTED if level == "restricted" and pod.minor >= since
    }
    checks = [*(check for check in _BASELINE if check not in stricter.values()), *stricter]
    return [found for check in checks for found in check(pod)]


def _is_allowed(table: dict[str, int], name: str, pod: Pod) -> bool:
    return name in table and table[name] <= pod.minor


def _app_armor(pod: Pod) -> Violations:
    bad = pod.setting("appArmorProfile.type", lambda value: value not in _PROFILES)
    annotations = sorted(
        f"{key}={quote(value)}"
        for key, value in pod.annotations.items()
        if key.startswith("container.apparmor.security.beta.kubernetes.io/")
        and not (value in {"", "runtime/default"} or value.startswith("localhost/"))
    )
    if values := [*sorted(set(bad.values())), *annotations]:
        setters = " and ".join(filter(None, [who(bad), plural("annotation", annotations) if annotations else ""]))
        detail = f"{setters} must not set AppArmor profile type to {quoted(values)}"
        yield Violation(plural("forbidden AppArmor profile", values), detail)


def _added_beyond(pod: Pod, allowed: frozenset[str]) -> str:
    bad = pod.setting("capabilities.add", lambda added: set(added) - allowed)
    values = sorted({capability for added in bad.values() for capability in added} - allowed)
    return f"{who(bad)} must not include {quoted(values)} in securityContext.capabilities.add" if bad else ""


def _default_capabilities(pod: Pod) -> Violations:
    if detail := _added_beyond(pod, _DEFAULT_CAPABILITIES):
        yield Violation("non-default capabilities", detail)


def _host_namespaces(pod: Pod) -> Violations:
    if shared := [f"{name}=true" for name in ("hostNetwork", "hostPID", "hostIPC") if pod.spec.get(name)]:
        yield Violation("host namespaces", ", ".join(shared))


def _host_paths(pod: Pod) -> Violations:
    if names := [volume["name"] for volume in pod.spec.get("volumes") or () if volume.get("hostPath") is not None]:
        yield Violation("hostPath volumes", named("volume", names))


def _host_ports(pod: Pod) -> Violations:
    ports = (
        (container["name"], port.get("hostPort"))
        for container in pod.containers
        for port in container.get("ports") or ()
    )
    if bad := [(name, str(port)) for name, port in ports if port]:
        numbers = sorted({port for _, port in bad})
        detail = f"{using('container', list(dict(bad)))} {plural('hostPort', numbers)} {', '.join(numbers)}"
        yield Violation("hostPort", detail)


def _host_probes(pod: Pod) -> Violations:
    bad = [(one["name"], host) for one in pod.containers for path in _HANDLER_HOSTS if (host := at(one, path))]
    if bad and pod.minor >= 34:
        reason, hosts = "probe or lifecycle host", sorted({host for _, host in bad})
        yield Violation(reason, f"{using('container', sorted(dict(bad)))} {named(reason, hosts)}")


def _privileged(pod: Pod) -> Violations:
    if bad := pod.setting("privileged", bool):
        yield Violation("privileged", f"{who(bad)} must not set securityContext.privileged=true")


def _proc_mount(pod: Pod) -> Violations:
    if bad := pod.setting("procMount", lambda value: value != "Default"):
        values = quoted(sorted(set(bad.values())))
        yield Violation("procMount", f"{who(bad)} must not set securityContext.procMount to {values}")


def _host_proc_mount(pod: Pod) -> Violations:
    if not pod.has_own_users:
        yield from _proc_mount(pod)


def _selinux(pod: Pod) -> Violations:
    types = set(pod.setting("seLinuxOptions.type", lambda name: not _is_allowed(_SELINUX_TYPES, name, pod)).values())
    if bad := pod.setting("seLinuxOptions", lambda one: one.get("type") in types or one.get("user") or one.get("role")):
        parts = [named("type", sorted(types))] if types else []
        parts += [
            f"{key} may not be set" for key in ("user", "role") if any(offender.get(key) for offender in bad.values())
        ]
        yield Violation(
            "seLinuxOptions", f"{who(bad)} set forbidden securityContext.seLinuxOptions: {'; '.join(parts)}"
        )


def _unconfined(pod: Pod) -> Violations:
    if pod.minor < 19:
        yield from _unconfined_by_annotation(pod)
    elif bad := pod.setting("seccompProfile.type", lambda value: value not in _PROFILES):
        values = quoted(sorted(set(bad.values())))
        yield Violation("seccompProfile", f"{who(bad)} must not set securityContext.seccompProfile.type to {values}")


def _unconfined_by_annotation(pod: Pod) -> Violations:
    domain = "seccomp.security.alpha.kubernetes.io"
    keys = {f"{domain}/pod", *(f"container.{domain}/{container['name']}" for container in pod.containers)}
    if bad := sorted(
        f"{key}={quote(value)}"
        for key, value in pod.annotations.items()
        if key in keys and not (value in {"runtime/default", "docker/default"} or value.startswith("localhost/"))
    ):
        yield Violation("seccompProfile", f"forbidden {plural('annotation', bad)} {', '.join(bad)}")


def _sysctls(pod: Pod) -> Violations:
    names = (sysctl.get("name", "") for sysctl in at(pod.spec, "securityContext.sysctls") or ())
    if bad := [name for name in names if not _is_allowed(SAFE_SYSCTLS, name, pod)]:
        yield Violation("forbidden sysctls", ", ".join(bad))


def _host_process(pod: Pod) -> Violations:
    if bad := pod.setting("windowsOptions.hostProcess", bool):
        yield Violation("hostProcess", f"{who(bad)} must not set securityContext.windowsOptions.hostProcess=true")


def _escalation(pod: Pod) -> Violations:
    bad = pod.lacking("allowPrivilegeEscalation", lambda value: value is False)
    if bad and not pod.is_excused_as_windows:
        detail = f"{who(bad)} must set securityContext.allowPrivilegeEscalation=false"
        yield Violation("allowPrivilegeEscalation != false", detail)


def _no_capabilities(pod: Pod) -> Violations:
    keeping = pod.lacking("capabilities.drop", lambda dropped: "ALL" in dropped)
    kept = f'{who(keeping)} must set securityContext.capabilities.drop=["ALL"]' if keeping else ""
    detail = "; ".join(filter(None, [kept, _added_beyond(pod, frozenset({"NET_BIND_SERVICE"}))]))
    if detail and not pod.is_excused_as_windows:
        yield Violation("unrestricted capabilities", detail)


def _volume_types(pod: Pod) -> Violations:
    volumes = pod.spec.get("volumes") or ()
    sources = [
        (volume["name"], {key for key, value in volume.items() if isinstance(value, dict)}) for volume in volumes
    ]
    if bad := {name: min(keys, default="unknown") for name, keys in sources if not keys & _SAFE_VOLUMES}:
        types = named("restricted volume type", sorted(set(bad.values())))
        yield Violation("restricted volume types", f"{using('volume', list(bad))} {types}")


def _non_root(pod: Pod) -> Violations:
    if pod.has_own_users:
        return
    if bad := pod.setting("runAsNonRoot", lambda value: not value):
        yield Violation("runAsNonRoot != true", f"{who(bad)} must not set securityContext.runAsNonRoot=false")
    elif silent := pod.lacking("runAsNonRoot"):
        yield Violation("runAsNonRoot != true", f"pod or {who(silent)} must set securityContext.runAsNonRoot=true")


def _root_user(pod: Pod) -> Violations:
    if not pod.has_own_users and (bad := pod.setting("runAsUser", lambda value: value == 0)):
        yield Violation("runAsUser=0", f"{who(bad)} must not set runAsUser=0")


def _confined(pod: Pod) -> Violations:
    if pod.is_excused_as_windows:
        return
    if explicit := list(_unconfined(pod)):
        yield from explicit
    elif silent := pod.lacking("seccompProfile.type"):
        detail = f'pod or {who(silent)} must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost"'
        yield Violation("seccompProfile", detail)


type _Check = Callable[[Pod], Violations]
_BASELINE: tuple[_Check, ...] = (
    *(_app_armor, _default_capabilities, _host_namespaces, _host_paths, _host_ports, _host_probes),
    *(_privileged, _host_proc_mount, _selinux, _unconfined, _sysctls, _host_process),
)
# A check, the minor version that brought it, and the baseline check that it replaces.
_RESTRICTED: tuple[tuple[_Check, int, _Check | None], ...] = (
    (_escalation, 8, None),
    (_no_capabilities, 22, _default_capabilities),
    (_proc_mount, 35, _host_proc_mount),
    (_volume_types, 0, _host_paths),
    (_non_root, 0, None),
    (_root_user, 23, None),
    (_confined, 19, _unconfined),
)
