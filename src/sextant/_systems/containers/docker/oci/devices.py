"""A container's devices, and the parts of its cgroup that name them. These functions block."""

import re
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.containers.docker.errors import DockerError
from sextant._systems.containers.docker.model.resources import THROTTLES
from sextant._systems.containers.runtime.spec.oci_spec import device_node

_CGROUP_RULE = re.compile(r"([acb]) ([0-9]{1,9}|\*):([0-9]{1,9}|\*) ([rwm]{1,3})")


def add_devices(spec: JSONObject, host_config: JSONMapping, *, is_rootless: bool) -> None:
    """Add to an OCI spec, which has ``resources`` only on a node with cgroups."""
    linux = spec["linux"]
    rules = [_parse_rule(text) for text in host_config["DeviceCgroupRules"] or ()]
    by_path = {node["path"]: node for node in linux["devices"]}
    for mapping in host_config["Devices"] or ():
        target = Path(mapping["PathInContainer"] or mapping["PathOnHost"])
        for source, node in _nodes(Path(mapping["PathOnHost"]), target).items():
            if is_rootless and source != node["path"]:  # runc would bind the machine's device of the new name
                spec["mounts"].append(
                    {"destination": node["path"], "type": "bind", "source": source, "options": ["bind"]}
                )
                continue
            by_path[node["path"]] = node
            identity = {key: node[key] for key in ("type", "major", "minor")}
            rules.append({"allow": True, "access": mapping["CgroupPermissions"] or "rwm", **identity})
    linux["devices"] = list(by_path.values())
    if "resources" not in linux:
        return
    if not host_config["Privileged"]:
        linux["resources"]["devices"] += rules
    for key, name in THROTTLES.items():
        if host_config[key]:
            linux["resources"].setdefault("blockIO", {})[name] = list(map(_throttle, host_config[key]))


def _nodes(source: Path, target: Path) -> dict[str, JSONObject]:
    """Return the device at ``source``, or those in that directory, by their paths on the machine."""
    paths = sorted(source.rglob("*")) if source.is_absolute() and source.is_dir() else [source]
    devices = [path for path in paths if path.is_char_device() or path.is_block_device()]
    if not devices:
        reason = "not a device node" if source.exists() else "no such file or directory"
        raise DockerError(f'error gathering device information while adding custom device "{source}": {reason}')
    return {str(path): device_node(str(path), str(target / path.relative_to(source))) for path in devices}


def _parse_rule(text: str) -> JSONObject:
    match = _CGROUP_RULE.fullmatch(text)
    if match is None:
        raise DockerError(f"invalid device cgroup rule format: '{text}'")
    major, minor = (-1 if number == "*" else int(number) for number in match.group(2, 3))
    return {"allow": True, "type": match[1], "major": major, "minor": minor, "access": match[4]}


def _throttle(limit: JSONMapping) -> JSONObject:
    node = device_node(limit["Path"], limit["Path"])
    return {"major": node["major"], "minor": node["minor"], "rate": limit["Rate"]}
