"""The settings that confine a service, and those that let it reach beyond its project."""

import os
import re
from operator import itemgetter

import orjson

from sextant._shared.cri.sysctls import dotted
from sextant._shared.cri.ulimits import parse_ulimits
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.foundation.linux.privileges import can_raise_hard_limits
from sextant._systems.containers.docker.model import security
from sextant._systems.containers.docker.model.pod import capability_names, ulimit_text
from sextant._systems.containers.runtime.spec.capabilities import DEFAULT
from sextant._systems.kubernetes.apiserver.podsecurity.standards import SAFE_SYSCTLS
from sextant._tools.compose.configs.draft import Draft
from sextant._tools.compose.configs.process import refusal_of
from sextant._tools.project.containers import protections
from sextant._tools.project.containers.mount_rules import read_mounted_file
from sextant._tools.project.errors import DevError

_NAMESPACES = {
    "cgroup": ("CgroupnsMode", "private|host"),
    "ipc": ("IpcMode", "none|private|shareable|host|(service|container):.+"),
    "network_mode": ("NetworkMode", "(?s).+"),
    "pid": ("PidMode", "host|(service|container):.+"),
    "uts": ("UTSMode", "host"),
}
_SYSCTL_NAMESPACES = {
    "NetworkMode": r"net\.",
    "IpcMode": r"kernel\.(msg|sem|shm)|fs\.mqueue\.",
    "UTSMode": r"kernel\.domainname",
}
_RUNTIME_ANNOTATIONS = (
    "org.systemd.",
    "org.criu.",
    "org.opencontainers.runc.",
    "run.oci.",
    "io.kubernetes.",
    "sextant.",
)
"""The prefixes of annotations that instruct an OCI runtime or the node."""


def plan_security(draft: Draft) -> None:
    """Plan these settings, once the network mode is known."""
    if lacking := list(protections.impossible_protections(draft.plan.entry, draft.document)):
        raise DevError(protections.describe_unprotected(draft.plan.key, lacking))
    _plan_privileges(draft)
    for key in ("cgroup", "ipc", "pid", "uts"):
        field, _ = _NAMESPACES[key]
        if mode := draft.take(f"HostConfig.{field}"):
            plan_namespace(draft, key, mode)
    if draft.host_config.get("UTSMode") and "Hostname" in draft.config:
        draft.refuse("hostname", draft.config.pop("Hostname"), "it has the machine's name")
    for text in draft.take("HostConfig.SecurityOpt", ()):
        _plan_option(draft, text)
    _plan_devices(draft)
    _plan_sysctls(draft)
    _plan_ulimits(draft)
    for key in ("pre_start", "post_start", "pre_stop"):
        hooks = draft.plan.hooks[key] = [dict(hook) for hook in draft.plan.entry.get(key, ())]
        if any(hook.get("privileged") for hook in hooks):
            draft.ask(f"{key}.privileged")


def _plan_privileges(draft: Draft) -> None:
    host_config = draft.host_config
    if draft.take("HostConfig.Privileged"):
        draft.ask("privileged")
        host_config["Privileged"] = True
    if "CapDrop" in host_config:
        host_config["CapDrop"] = _capabilities(host_config["CapDrop"])
    for name in _capabilities(draft.take("HostConfig.CapAdd", [])):
        if name.removeprefix("CAP_") not in DEFAULT:
            draft.ask("cap_add", name)
        draft.append("CapAdd", name)
    if draft.take("HostConfig.OomKillDisable"):
        draft.ask("oom_kill_disable")
        host_config["OomKillDisable"] = True
    if score := draft.take("HostConfig.OomScoreAdj", 0):
        host_config["OomScoreAdj"] = score
    if score < 0:
        draft.ask("oom_score_adj", str(score))
    for name, value in draft.take("HostConfig.Annotations", {}).items():
        if name.startswith(_RUNTIME_ANNOTATIONS):
            draft.ask("annotations", name)
        host_config.setdefault("Annotations", {})[name] = value
    if (mode := draft.take("HostConfig.UsernsMode")) == "host":  # as every container is
        host_config["UsernsMode"] = mode
    elif mode:
        draft.refuse("userns_mode", mode, "only Podman has it")


def _capabilities(names: list[str]) -> list[str]:
    return sorted({name if name == "ALL" else f"CAP_{name}" for name in capability_names(names)})


def plan_namespace(draft: Draft, key: str, mode: str) -> None:
    field, pattern = _NAMESPACES[key]
    if not re.fullmatch(pattern, mode):
        draft.refuse(key, mode, "Docker has no such mode")
        return
    kind, name = draft.refer(mode)
    if kind in ("host", "container"):
        draft.ask(key, mode)
    elif kind == "service":
        mode = f"service:{name}"
        # A process can take over another that it sees, with all the privileges of that one.
        privileges = draft.other(name).plan.privileges
        sees_privileged_process = key == "pid" and bool(privileges)
        joins_privileged_namespace = any(privilege.key == key for privilege in privileges)
        if sees_privileged_process or joins_privileged_namespace:
            draft.ask(key, mode)
    draft.host_config[field] = mode


def _plan_option(draft: Draft, text: str) -> None:
    match protections.split_security_option(text):
        case "systempaths", "unconfined":
            draft.ask("security_opt", text)
            draft.host_config.update(MaskedPaths=[], ReadonlyPaths=[])
        case ("seccomp", "builtin" | "") | ("apparmor", "docker-default" | ""):
            draft.append("SecurityOpt", text)
        case "seccomp" | "apparmor", "unconfined":
            draft.ask("security_opt", text)
            draft.append("SecurityOpt", text)
        case "seccomp", path:  # a profile may allow more than the default, or less
            profile = _read_profile(draft, path)
            draft.ask("security_opt", text)
            draft.append("SecurityOpt", f"seccomp={profile}")
        case "apparmor", _ if protections.has_apparmor():
            draft.ask("security_opt", text)
            draft.append("SecurityOpt", text)
        case "apparmor", _:  # as in Docker
            draft.ignore("security_opt", text, "this machine has no AppArmor")
        case _ if problem := refusal_of(security.parse_options, {"SecurityOpt": [text]}):
            draft.refuse("security_opt", text, problem)
        case _:
            draft.append("SecurityOpt", text)


def _read_profile(draft: Draft, path: str) -> str:
    try:
        content = read_mounted_file(draft.plan.definition.directory / path, draft.boundary)
        return orjson.dumps(orjson.loads(content)).decode()
    except (DevError, orjson.JSONDecodeError) as error:
        draft.fail(f"opening seccomp profile ({path}) failed: {error}")


def _plan_devices(draft: Draft) -> None:
    for device in draft.take("HostConfig.Devices", ()):
        source = device["PathOnHost"]
        if not os.path.normpath(source).startswith("/dev/"):  # elsewhere, a container could put a link there later
            draft.refuse("devices", source, "only a path below /dev names a device")
        elif not os.access(source, os.F_OK):
            draft.refuse("devices", source, "this machine lacks the device")
        else:
            draft.ask("devices", os.path.realpath(source))
            draft.append("Devices", device)
    for rule in draft.take("HostConfig.DeviceCgroupRules", ()):
        draft.ask("device_cgroup_rules", rule)
        draft.append("DeviceCgroupRules", rule)


def _plan_sysctls(draft: Draft) -> None:
    own = [pattern for field, pattern in _SYSCTL_NAMESPACES.items() if draft.host_config.get(field) != "host"]
    for name, value in draft.take("HostConfig.Sysctls", {}).items():
        if not any(re.match(pattern, dotted(name)) for pattern in own):
            draft.refuse("sysctls", name, "it would change the whole machine")
        elif dotted(name) not in SAFE_SYSCTLS:
            draft.ask("sysctls", name)
        draft.host_config.setdefault("Sysctls", {})[name] = value


def _plan_ulimits(draft: Draft) -> None:
    for entry in sorted(draft.take("HostConfig.Ulimits", ()), key=itemgetter("Name")):
        name = entry["Name"]
        key = f"ulimits.{name}"
        try:
            [limit] = parse_ulimits(ulimit_text(entry))
        except ValueError as error:
            draft.refuse(key, "", str(error))
            continue
        capped = limit.capped()
        if capped != limit and _can_raise(draft, entry):
            draft.ask(key, f"above {capped.hard}")
        elif capped != limit:
            hint = "; without it, Elasticsearch and OpenSearch need bootstrap.memory_lock=false" * (name == "memlock")
            draft.refuse(key, entry["Hard"], f"the hard limit is {capped.hard}{hint}")
        draft.append("Ulimits", entry)


def _can_raise(draft: Draft, ulimit: JSONMapping) -> bool:
    """Whether the node could give a container this limit, which is above its own."""
    if ulimit["Name"] == "nofile" and ulimit["Hard"] == -1:  # not even root may open files without a limit
        return False
    return can_raise_hard_limits() and not draft.plan.place.is_rootless
