"""A service's volumes, bind mounts and tmpfs mounts. What it may mount is in ``project.containers.mount_rules``."""

import os
import posixpath
import re
import shlex
from collections.abc import Collection
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.claim_names import object_name
from sextant._shared.kube.kinds.project_names import EXTERNAL_ANNOTATION, HOME_LABEL, PROJECT_LABEL, VOLUME_ANNOTATION
from sextant._systems.containers.docker.model.resources import nonzero
from sextant._tools.compose import labels
from sextant._tools.compose.configs.compose_hashes import volume_hash
from sextant._tools.compose.configs.draft import Draft
from sextant._tools.compose.configs.plans import VolumePlan, digest
from sextant._tools.project.containers import mount_rules as rules
from sextant._tools.project.containers.model import lookup
from sextant._tools.project.sources.boundary import OutsideProjectError

_TMPFS_OPTION = (
    r"r[ow]|defaults|a?sync|(no)?(exec|suid|dev|(dir|rel|strict)?atime)|(size|mode|[ug]id|nr_\w+)=[0-9]+[kmgKMG%]?"
)
_SOCKET = "/var/run/docker.sock"


def plan_mounts(draft: Draft) -> None:
    mounts = {mount.get("Target"): mount.values for mount in draft.take("HostConfig.Mounts", ())}
    for text in draft.take("HostConfig.VolumesFrom", ()):
        _plan_volumes_from(draft, text)
    if draft.plan.entry.get("use_api_socket"):
        draft.ask("use_api_socket")
        mounts.pop(_SOCKET, None)
        socket = draft.plan.place.data_directory / "run/docker.sock"
        draft.append("Mounts", {"Type": "bind", "Source": str(socket), "Target": _SOCKET})
    for target, mount in mounts.items():
        kind = mount["Type"]
        if not target.startswith("/") or target == "/":
            draft.lack("volumes", f"the mount at {target!r}, which must be an absolute path other than /")
        elif kind == "volume":
            _plan_volume(draft, mount)
        elif kind == "bind":
            plan_bind(draft, mount)
        elif kind == "tmpfs":
            _add(draft, mount, TmpfsOptions=mount.get("TmpfsOptions", {}))
        else:
            draft.lack("volumes", f"the mount at {target}, which has the type {kind}")
    for target, options in draft.take("HostConfig.Tmpfs", {}).items():
        draft.host_config.setdefault("Tmpfs", {})[target] = _tmpfs_options(draft, options, f"the tmpfs {target}")


def is_mounted(draft: Draft, target: str) -> bool:
    """Whether the service's own ``volumes`` or ``tmpfs`` name a path."""
    declared = [mount.get("Target") for mount in draft.model.get("HostConfig.Mounts", ())]
    declared += map(posixpath.normpath, draft.model.get("HostConfig.Tmpfs", ()))
    return target in declared


def _add(draft: Draft, mount: JSONObject, source: str = "", **options: JSONObject) -> None:
    """Add a mount. As in Compose, one that needs no ``options`` becomes an entry of ``Binds``."""
    target = mount["Target"]
    is_read_only = mount.get("ReadOnly")
    if source and ":" not in source + target and not options:
        words = ["ro" if is_read_only else "rw", mount.get("Relabel")]
        draft.append("Binds", f"{source}:{target}:{','.join(filter(None, words))}")
    else:
        draft.append(
            "Mounts", nonzero(Type=mount["Type"], Source=source, Target=target, ReadOnly=is_read_only, **options)
        )


def _tmpfs_options(draft: Draft, text: str, owner: str) -> str:
    kept = []
    for option in filter(None, text.split(",")):
        if re.fullmatch(_TMPFS_OPTION, option):
            kept.append(option)
        else:
            draft.lack("tmpfs", f"the option {option} of {owner}: a tmpfs has no such option")
    return ",".join(kept)


def _plan_volumes_from(draft: Draft, text: str) -> None:
    """Plan an entry of ``volumes_from``. The other's mounts keep their protections, and need their approvals again."""
    kind = "container" if text.startswith("container:") else "service"
    name, _, access = text.removeprefix("container:").partition(":")
    kind, name = draft.refer(f"{kind}:{name}")
    is_writable = access != "ro"
    draft.append("VolumesFrom", f"{kind}:{name}" if is_writable else f"{kind}:{name}:ro")
    if kind == "service":
        _inherit(draft, draft.other(name))
    else:
        draft.ask("volumes_from", text)


def _inherit(draft: Draft, other: Draft) -> None:
    for privilege in other.plan.privileges:
        if privilege.key.startswith(("volumes", "use_api")):
            draft.ask(privilege.key, privilege.value)
    own = draft.plan.extension
    theirs = other.plan.extension
    own["Mounts"] |= {path: mount for path, mount in theirs["Mounts"].items() if not is_mounted(draft, path)}
    own["SocketViews"] += [path for path in theirs["SocketViews"] if not is_mounted(draft, path)]
    draft.unmet += [one for one in other.unmet if one.key == "volumes"]


def _plan_volume(draft: Draft, mount: JSONObject) -> None:
    if key := mount.get("Source", ""):
        definition = draft.document["volumes"][key]
        if "ro" in rules.mount_flags(definition):
            mount = mount | {"ReadOnly": True}
        if folder := rules.bound_folder(definition, draft.boundary):
            source = folder / (lookup(mount, "VolumeOptions.Subpath") or "")
            plan_bind(draft, mount | {"Type": "bind", "Source": str(source)})
            return
        draft.plan.volumes[key] = _named_volume(draft, key, definition)
    _add(draft, mount, key, **nonzero(VolumeOptions=mount.get("VolumeOptions")))


def plan_unused_volumes(draft: Draft, used: Collection[str]) -> dict[str, VolumePlan]:
    """Plan the project's other volumes. One with ``o: bind`` is a bind mount, so nothing is created for it."""
    return {
        key: _named_volume(draft, key, entry)
        for key, entry in draft.document.get("volumes", {}).items()
        if key not in used and "bind" not in rules.mount_flags(entry)
    }


def _named_volume(draft: Draft, key: str, entry: JSONObject) -> VolumePlan:
    place = draft.plan.place
    name = entry["name"]
    options = entry.get("driver_opts", {})
    body = {"Name": name, "Labels": entry.get("labels", {})}
    extension = place.extension
    if entry.get("driver", "local") != "local" or (options and options.get("type") != "tmpfs"):
        draft.lack("volumes", rules.STORED_ELSEWHERE.format(key=key))
    if options.get("type") == "tmpfs":
        flags = _tmpfs_options(draft, options.get("o", ""), f"the volume {key}")
        body["DriverOpts"] = nonzero(type="tmpfs", device="tmpfs", o=flags)
    else:
        extension |= {
            "Claim": object_name(name),
            "External": "external" in entry,
            "ClaimLabels": {PROJECT_LABEL: place.project, HOME_LABEL: place.namespace},
            "ClaimAnnotations": {VOLUME_ANNOTATION: name, EXTERNAL_ANNOTATION: str("external" in entry).lower()},
        }
    config_hash = digest(body)
    own = body["Labels"] | place.labels(draft.plan.definition)
    own |= {labels.VOLUME: key, labels.SETTINGS_HASH: config_hash, labels.CONFIG_HASH: volume_hash(entry)}
    body |= {"Labels": own | {VOLUME_ANNOTATION: name}, "Sextant": extension}
    return VolumePlan(name, "external" in entry, body, config_hash, extension.get("Claim", ""))


def plan_bind(draft: Draft, mount: JSONObject) -> None:
    source = Path(mount["Source"])
    target = mount["Target"]
    boundary = draft.boundary
    if rules.is_replaced_socket(source, boundary):
        engine_socket = rules.allowed_engine_socket(boundary)
        if not engine_socket:
            draft.plan.extension["SocketViews"].append(target)
            socket = shlex.quote(str(draft.plan.place.data_directory / "run/docker.sock"))
            draft.warn("volumes", f"{source}:{target}", rules.VIEW_NOTE.format(target=target, socket=socket))
            return
        source = engine_socket
    try:
        source = boundary.check(source, "the path").resolve()
    except OutsideProjectError as error:
        subject, is_required = rules.describe_outside(source, target)
        if is_required:
            draft.lack("volumes", f"{subject}: {error}", source.resolve())
        else:
            draft.warn("volumes", f"{mount['Source']}:{target}", f"ignoring {subject}: {error}")
        return
    if lookup(mount, "BindOptions.CreateMountpoint") is False and not os.path.lexists(source):
        draft.fail(f"the source {source} of the bind mount at {target} does not exist")
    if not mount.get("ReadOnly") and (warning := rules.git_warning(source, target, boundary)):
        draft.warn("volumes", f"{source}:{target}", warning)
        mount = mount | {"ReadOnly": True}
    is_writable = not mount.get("ReadOnly")
    _ask_for_path(draft, source, is_writable=is_writable)
    draft.plan.extension["Mounts"][target] = {"Within": str(rules.mount_root(source, boundary))}
    _add(draft, mount, str(source), **nonzero(BindOptions=_bind_options(draft, mount)))
    git_target = posixpath.join(target, ".git")
    if is_writable and rules.has_protected_git(source, boundary) and not is_mounted(draft, git_target):
        plan_bind(draft, {"Type": "bind", "Source": str(source / ".git"), "Target": git_target, "ReadOnly": True})


def _ask_for_path(draft: Draft, source: Path, *, is_writable: bool) -> None:
    """Ask for the approval of a mounted path, if it needs one.

    The project's own folder needs approval if it holds credentials, and under ``--strict`` if it is written.
    """
    place = draft.plan.place
    root = rules.mount_root(source, draft.boundary)
    is_project = root == draft.boundary.root
    if not is_project or draft.holds_credentials or (place.is_strict and is_writable):
        draft.ask("volumes", str(root))


def _bind_options(draft: Draft, mount: JSONObject) -> JSONObject:
    """Return the options that ``Binds`` cannot express."""
    options = dict(mount.get("BindOptions", {}))
    propagation = options.get("Propagation", "")
    if propagation.endswith("shared"):
        draft.ask("volumes.bind.propagation", propagation)
    if options or ":" in mount["Source"] + mount["Target"]:
        options.setdefault("CreateMountpoint", True)
    return options
