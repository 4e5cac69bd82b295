"""The user and the confinement of a container's process. These functions block."""

from collections.abc import Iterable
from pathlib import Path

from sextant._shared.cri.ulimits import parse_ulimits
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.foundation.linux.privileges import can_raise_hard_limits
from sextant._systems.containers.docker.errors import DockerError
from sextant._systems.containers.docker.model import security
from sextant._systems.containers.docker.model.pod import ulimit_text
from sextant._systems.containers.docker.oci.seccomp import load_profile
from sextant._systems.containers.runtime.spec import apparmor, seccomp
from sextant._systems.containers.runtime.spec.oci_spec import HostLimits
from sextant._systems.containers.runtime.spec.users import read_database, resolve_user


def user_of(rootfs: Path, text: str, group_add: Iterable[str] | None) -> JSONObject:
    """Return the OCI user for ``USER[:GROUP]``. Naming a group leaves out the others that the user is a member of."""
    groups = [_group_id(rootfs, name) for name in group_add or ()]
    user = resolve_user(rootfs, image_user=text, groups=groups, is_strict=bool(text.partition(":")[2]))
    return {"uid": user.uid, "gid": user.gid, "additionalGids": list(user.groups)}


def _group_id(rootfs: Path, name: str) -> int:
    if name.isdecimal() and len(name) <= 10:
        return int(name)
    for entry in read_database(rootfs, "group"):
        if entry[0] == name and entry[2].isdecimal():
            return int(entry[2])
    raise DockerError(f"Unable to find group {name}: no matching entries in group file")


def confine(spec: JSONObject, host_config: JSONMapping, clamps: HostLimits) -> None:
    """Set the capabilities, ulimits, security profiles and protected paths."""
    process, linux = spec["process"], spec["linux"]
    options = security.parse_options(host_config)
    granted = security.capabilities(host_config, clamps.capabilities)
    process["capabilities"] = dict.fromkeys(("bounding", "effective", "permitted"), granted)
    process["noNewPrivileges"] = options.has_no_new_privileges
    process["oomScoreAdj"] = max(host_config["OomScoreAdj"], clamps.oom_score_adj_minimum)
    process["rlimits"] = _rlimits(host_config)
    if clamps.has_apparmor and options.apparmor:
        name = "runtime/default" if options.apparmor == "docker-default" else options.apparmor
        process["apparmorProfile"] = apparmor.profile_name({"apparmorProfile": name}, is_supported=True)
    linux["maskedPaths"] = host_config["MaskedPaths"] or []
    linux["readonlyPaths"] = host_config["ReadonlyPaths"] or []
    linux.pop("seccomp", None)
    if not host_config["Privileged"] and (profile := _seccomp_profile(options.seccomp, granted, clamps)):
        linux["seccomp"] = profile


def _rlimits(host_config: JSONMapping) -> list[JSONObject]:
    try:
        limits = parse_ulimits(",".join(map(ulimit_text, host_config["Ulimits"] or ())))
    except ValueError as error:
        raise DockerError(f"invalid Ulimits: {error}") from None
    return [(limit if can_raise_hard_limits() else limit.capped())._asdict() for limit in limits]


def _seccomp_profile(option: str, capabilities: list[str], clamps: HostLimits) -> JSONObject | None:
    if option == "unconfined":
        return None
    if option == "builtin":
        return seccomp.default_profile(capabilities) if clamps.has_seccomp else None
    if not clamps.has_seccomp:
        raise DockerError("seccomp is not enabled in your kernel, cannot run a custom seccomp profile")
    return load_profile(option, capabilities)
