"""What is compared of two images: each file's type, mode, owner and content, and the settings."""

import hashlib
import io
import json
import posixpath
import tarfile
from typing import Any

Facts = dict[str, Any]
SETTINGS = (
    "Cmd",
    "Entrypoint",
    "ExposedPorts",
    "Healthcheck",
    "OnBuild",
    "Shell",
    "StopSignal",
    "User",
    "Volumes",
    "WorkingDir",
)
RUNTIME_PATHS = ("/proc", "/sys", "/etc/hosts", "/etc/hostname", "/etc/resolv.conf")
"""Mount points that a builder may leave behind. Every container has something else mounted there."""
BUILDERS_LABEL = "io.buildah.version"


def facts_of(saved: bytes) -> Facts:
    """Read an archive of ``docker save``."""
    with tarfile.open(fileobj=io.BytesIO(saved)) as archive:
        (manifest,) = json.load(archive.extractfile("manifest.json"))
        config = json.load(archive.extractfile(manifest["Config"]))
        return facts_from(config, [archive.extractfile(name).read() for name in manifest["Layers"]])


def facts_from(config: dict, layers: list[bytes]) -> Facts:
    files: Facts = {}
    for layer in layers:
        apply_layer(files, layer)
    process = config["config"]
    facts = {path: entry for path, entry in files.items() if path not in ("/", *RUNTIME_PATHS)}
    facts |= {key: process[key] for key in SETTINGS if process.get(key)}
    facts.setdefault("WorkingDir", "/")
    facts |= {f"label {key}": value for key, value in (process.get("Labels") or {}).items() if key != BUILDERS_LABEL}
    return facts | {"Env": sorted(process.get("Env") or ()), "author": config.get("author") or ""}


def apply_layer(files: Facts, layer: bytes) -> None:
    def remove_below(folder: str) -> None:
        for path in [path for path in files if path.startswith(f"{folder}/")]:
            del files[path]

    with tarfile.open(fileobj=io.BytesIO(layer)) as archive:
        entries = {posixpath.normpath("/" + entry.name.lstrip("/")): entry for entry in archive}
        for folder, name in map(posixpath.split, entries):
            if name == ".wh..wh..opq":
                remove_below(folder)
            elif name.startswith(".wh."):
                removed = posixpath.join(folder, name.removeprefix(".wh."))
                files.pop(removed, None)
                remove_below(removed)
        for path, entry in entries.items():
            if posixpath.basename(path).startswith(".wh."):
                continue
            if path in files and not entry.isdir():
                remove_below(path)
            files[path] = describe(archive, entry)


def describe(archive: tarfile.TarFile, entry: tarfile.TarInfo) -> str:
    owner = f"{entry.uid}:{entry.gid}"
    if entry.issym():
        return f"link {owner} {entry.linkname}"
    if entry.isfile() or entry.islnk():
        content = archive.extractfile(entry).read()
        shown = repr(content) if len(content) < 400 else hashlib.sha256(content).hexdigest()
        return f"file {entry.mode & 0o7777:o} {owner} {shown}"
    return f"{'folder' if entry.isdir() else entry.type.decode()} {entry.mode & 0o7777:o} {owner}"


def differences(dockers: Facts, ours: Facts) -> list[str]:
    keys = sorted(key for key in dockers.keys() | ours.keys() if dockers.get(key) != ours.get(key))
    return [f"{key}: Docker has {dockers.get(key)}, Sextant {ours.get(key)}" for key in keys]
