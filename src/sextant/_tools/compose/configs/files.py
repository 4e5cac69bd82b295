"""A service's secrets and configs.

As in Compose, a file is a read-only bind mount. Anything that needs an owner or mode of its own is a copy, which the
engine mounts. So is a file that only its owner may read: the container's users are not the machine's.
"""

import base64
import hashlib
import os
import posixpath
import stat
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.compose.configs.draft import Draft
from sextant._tools.compose.configs.mounts import is_mounted, plan_bind
from sextant._tools.project.containers import mount_rules as rules
from sextant._tools.project.containers.demands import FILE_DEMANDS, FILE_HINTS
from sextant._tools.project.containers.model import FILE_FIELDS, Fields, file_target
from sextant._tools.project.sources.boundary import OutsideProjectError


def plan_files(draft: Draft) -> None:
    by_target = {}
    for kind in ("configs", "secrets"):
        for file in draft.model.get(FILE_FIELDS[kind], ()):
            by_target[posixpath.normpath(file_target(kind, file))] = kind, file
    for target, (kind, file) in by_target.items():
        key = file.get("Name")
        definition = draft.document[kind][key]
        for name in filter(definition.get, FILE_HINTS):
            draft.ignore(f"{kind}.{key}.{name}", "", "only Swarm reads it")
        for name in filter(definition.get, FILE_DEMANDS):
            draft.refuse(f"{kind}.{key}.{name}", "", "only Swarm has it")
        if "external" in definition:
            draft.lack(kind, f"the {kind[:-1]} {key}: only Swarm has external ones, so give it a file")
        elif is_mounted(draft, target):
            draft.lack(kind, f"the {kind[:-1]} {key}: another mount is at {target}")
        elif "file" in definition:
            _plan_file(draft, kind, file, Path(definition["file"]), target)
        else:
            content = _content(draft, f'{kind[:-1]} "{definition["name"]}"', definition)
            is_writable = not draft.model.get("HostConfig.ReadonlyRootfs")
            _add_copy(draft, file, target, content, rules.READABLE, is_writable=is_writable)


def _content(draft: Draft, subject: str, definition: JSONObject) -> bytes:
    if "content" in definition:
        return os.fsencode(definition["content"])
    variables = draft.plan.definition.model.variables
    name = definition["environment"]
    if name not in variables:
        draft.fail(f'environment variable "{name}" required by {subject} is not set')
    return os.fsencode(variables[name])


def _plan_file(draft: Draft, kind: str, file: Fields, path: Path, target: str) -> None:
    try:
        path = draft.boundary.check(path, "the path").resolve()
    except OutsideProjectError as error:
        draft.lack(kind, f"the {kind[:-1]} {file.get('Name')}: {error}")
        return
    own_keys = [*file.keys_of("GID"), *file.keys_of("Mode"), *file.keys_of("UID")]
    if path.is_dir():
        for key in own_keys:
            draft.refuse(f"{kind}.{key}", file.entry[key], f"{path} is a folder")
        plan_bind(draft, {"Type": "bind", "Source": str(path), "Target": target, "ReadOnly": True})
        return
    content = rules.read_mounted_file(path, draft.boundary)
    is_private = not path.stat().st_mode & stat.S_IROTH
    if own_keys or is_private or draft.holds_credentials:
        _add_copy(draft, file, target, content, rules.mode_of(path), is_writable=False)
        return
    draft.file_digests.append(hashlib.sha256(content).hexdigest())
    draft.append("Mounts", {"Type": "bind", "Source": str(path), "Target": target, "ReadOnly": True})
    draft.plan.extension["Mounts"][target] = {"Within": str(rules.mount_root(path, draft.boundary))}


def _add_copy(draft: Draft, file: Fields, target: str, content: bytes, mode: int, *, is_writable: bool) -> None:
    copy = {
        "Content": base64.b64encode(content).decode(),
        "Mode": file.get("Mode", mode) & 0o777,
        "Writable": is_writable,
    }
    for field in ("UID", "GID"):
        text = file.get(field, "0")
        if not (text.isdecimal() and len(text) < 10):
            draft.fail(f"the {field.lower()} {text!r} of {target} is not a number")
        copy[field.title()] = int(text)
    draft.plan.extension["Files"][target] = copy
