"""What confines a container: its capabilities, ``SecurityOpt``, and the kernel's files that it cannot use."""

from dataclasses import dataclass

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.containers.docker.errors import DockerError, InvalidParameterError
from sextant._systems.containers.docker.model.pod import capability_names
from sextant._systems.containers.runtime.spec.capabilities import ALL, DEFAULT

_PROTECTED_PATHS = {
    "MaskedPaths": (
        "/proc/asound", "/proc/acpi", "/proc/kcore", "/proc/keys", "/proc/latency_stats", "/proc/timer_list",
        "/proc/timer_stats", "/proc/sched_debug", "/proc/scsi", "/sys/firmware", "/sys/devices/virtual/powercap",
    ),
    "ReadonlyPaths": ("/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"),
}  # fmt: skip
_BOOLEANS = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}


@dataclass(slots=True)
class SecurityOptions:
    """A container's ``SecurityOpt``. ``seccomp`` is ``builtin``, ``unconfined`` or a profile as JSON."""

    has_no_new_privileges: bool = False
    seccomp: str = "builtin"
    apparmor: str = ""


def parse_options(host_config: JSONMapping) -> SecurityOptions:
    options = SecurityOptions()
    for text in host_config["SecurityOpt"] or ():
        match text.split("=" if "=" in text else ":", 1):
            case ["no-new-privileges"]:
                options.has_no_new_privileges = True
            case ["no-new-privileges", value] if value.lower() in _BOOLEANS:
                options.has_no_new_privileges = _BOOLEANS[value.lower()]
            case ["seccomp", profile]:
                options.seccomp = profile or "builtin"
            case ["apparmor", profile]:
                options.apparmor = profile
            case ["disable"] | ["label", "disable"]:
                pass  # no container has an SELinux label
            case ["label", _]:
                raise InvalidParameterError(
                    f'the SecurityOpt "{text}" is not supported by Sextant, which lacks SELinux'
                )
            case parts:
                raise DockerError(f'invalid --security-opt {len(parts)}: "{text}"')
    return options


def validate(host_config: JSONMapping) -> None:
    for key in ("CapAdd", "CapDrop"):
        for name in capability_names(host_config[key]):
            if name != "ALL" and name not in ALL:
                raise InvalidParameterError(f'invalid {key}: unknown capability: "CAP_{name}"')


def fill_defaults(host_config: JSONObject) -> None:
    for key, paths in _PROTECTED_PATHS.items():
        if host_config[key] is None and not host_config["Privileged"]:
            host_config[key] = list(paths)
    options = host_config["SecurityOpt"] or []
    reaches_host = host_config["Privileged"] or "host" in (host_config["IpcMode"], host_config["PidMode"])
    if reaches_host and "label=disable" not in options:
        host_config["SecurityOpt"] = [*options, "label=disable"]


def capabilities(host_config: JSONMapping, available: frozenset[str]) -> list[str]:
    """Return the ``CAP_`` names of a container. Unlike in a pod, one that is both added and dropped is granted."""
    added, dropped = set(capability_names(host_config["CapAdd"])), set(capability_names(host_config["CapDrop"]))
    if host_config["Privileged"]:
        granted = set(ALL)
    elif "ALL" in added:
        granted = set(ALL) - dropped
    elif "ALL" in dropped:
        granted = added
    else:
        granted = (set(DEFAULT) - dropped) | added
    return [f"CAP_{name}" for name in ALL if name in granted and name in available]
