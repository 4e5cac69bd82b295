"""The Container Device Interface (CDI): applying vendors' device specs to an OCI spec."""

import logging
from collections.abc import Iterator, Sequence
from pathlib import Path

from sextant._shared.foundation.config import ConfigError, read_mapping
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.errors import InvalidArgumentError
from sextant._systems.containers.runtime.spec.oci_spec import device_node

logger = logging.getLogger("sextant.runtime.cdi")


def requested(config: JSONObject) -> list[str]:
    """Return the CDI devices that a container requests, in the CRI field or in the legacy annotations."""
    notes = (config.get("annotations") or {}).items()
    annotated = [name for key, text in notes if key.startswith("cdi.k8s.io/") for name in text.split(",")]
    return [*(cdidevice["name"] for cdidevice in config.get("CDIDevices") or ()), *annotated]


def inject(spec: JSONObject, names: Sequence[str], directories: Sequence[Path]) -> None:
    """Add the CDI devices ``names`` (``vendor/class=name``) to the OCI ``spec``.

    ``directories`` hold the CDI spec files; later directories take precedence.
    """
    known = {
        f"{vendor.get('kind')}={device.get('name')}": (vendor, device)
        for vendor in _vendor_files(directories)
        for device in vendor.get("devices") or ()
    }
    if missing := [name for name in names if name not in known]:
        raise InvalidArgumentError(f"CDI device injection failed: unresolvable CDI devices {', '.join(missing)}")
    for part in {id(part): part for name in names for part in known[name]}.values():
        _edit(spec, part.get("containerEdits") or {})


def _vendor_files(directories: Sequence[Path]) -> Iterator[JSONObject]:
    for directory in directories:
        for path in sorted([*directory.glob("*.json"), *directory.glob("*.yaml")]):
            try:
                yield read_mapping(path)
            except ConfigError as error:
                logger.warning("a CDI file is passed over: %s", error)


def _edit(spec: JSONObject, edits: JSONObject) -> None:
    process, linux = spec["process"], spec["linux"]
    process["env"] = list({line.partition("=")[0]: line for line in (*process["env"], *edits.get("env", ()))}.values())
    process["user"]["additionalGids"] += [gid for gid in edits.get("additionalGids", ()) if gid]
    for node in edits.get("deviceNodes", ()):
        stated = {key: value for key, value in node.items() if key not in ("hostPath", "permissions")}
        is_complete = "type" in node and "major" in node
        device = (
            {"minor": 0} if is_complete else device_node(node.get("hostPath") or node["path"], node["path"])
        ) | stated
        linux["devices"] = [*(device for device in linux["devices"] if device["path"] != node["path"]), device]
        rule = {key: device[key] for key in ("type", "major", "minor")}
        if "resources" in linux:
            linux["resources"]["devices"].append({"allow": True, "access": node.get("permissions") or "rwm", **rule})
    for mount in edits.get("mounts", ()):
        places = {"source": mount["hostPath"], "destination": mount["containerPath"]}
        spec["mounts"].append(
            {**places, "type": mount.get("type") or "bind", "options": mount.get("options") or ["rbind"]}
        )
    for hook in edits.get("hooks", ()):
        spec.setdefault("hooks", {}).setdefault(hook["hookName"], []).append(
            {key: value for key, value in hook.items() if key != "hookName"}
        )
