"""Makes a ``RUN`` of buildah like one of BuildKit, by acting before the OCI runtime's ``create`` and ``delete``.

    python3 -I -S _step_hook.py NOTES CACHES NETWORK create|delete RUNTIME_ARGUMENTS...

Before ``create``, it takes ``HOSTNAME`` out of the step's environment, and notes the mount points that the runtime is
about to make. Before ``delete``, when the step's processes have ended, it removes those that are still empty. The text
of the Dockerfile stays as it is, so the steps that buildah has cached stay valid. CACHES is empty, or a folder for the
files of cache mounts. NETWORK is empty, or the settings of a network namespace that each step gets.
"""

import contextlib
import hashlib
import json
import os
import stat
import sys
from pathlib import Path, PurePosixPath
from typing import Any

_OF_THE_KERNEL = ("/dev", "/proc", "/sys")
_MAX_LINKS = 40
_SLIRP_RESOLVER = b"10.0.2.3"


def before_create(bundle: Path, notes: Path, caches: str, network: str) -> None:
    file = bundle / "config.json"
    spec = json.loads(file.read_bytes())
    process = spec["process"]
    process["env"] = [entry for entry in process.get("env") or () if entry != f"HOSTNAME={spec.get('hostname')}"]
    root = bundle / spec["root"]["path"]
    if caches:
        _hide_locks(spec["mounts"], Path(caches))
    if network:
        _isolate(spec, json.loads(Path(network).read_bytes()))
    missing: set[str] = set()
    for mount in spec["mounts"]:
        target = _resolve(root, mount["destination"])
        if not any(map(target.is_relative_to, _OF_THE_KERNEL)):
            missing.update(str(path) for path in (target, *target.parents) if not os.path.lexists(f"{root}{path}"))
    notes.write_text(json.dumps({"root": str(root), "missing": sorted(missing, reverse=True)}))
    file.write_text(json.dumps(spec))


def _isolate(spec: dict[str, Any], settings: dict[str, Any]) -> None:
    """Give a step a network namespace and the hook that connects it, unless it has none or is granted the host's."""
    namespaces = spec["linux"].setdefault("namespaces", [])
    marks = [mount for mount in spec["mounts"] if mount["destination"] == settings["host_mark"]]
    for mark in marks:
        spec["mounts"].remove(mark)
    if marks or any(namespace["type"] == "network" for namespace in namespaces):
        return
    namespaces.append({"type": "network"})
    spec.setdefault("hooks", {}).setdefault("createRuntime", []).append(settings["hook"])
    for capabilities in (spec["process"].get("capabilities") or {}).values():  # raw packets would ignore the routes
        if capabilities and "CAP_NET_RAW" in capabilities:
            capabilities.remove("CAP_NET_RAW")
    for mount in spec["mounts"]:
        if mount["destination"] == "/etc/resolv.conf":
            _use_slirps_resolver(mount, Path(settings["resolv_conf"]))


def _use_slirps_resolver(mount: dict[str, Any], file: Path) -> None:
    """Mount a copy of the machine's resolv.conf whose name server, which may be on loopback, is slirp4netns."""
    file.write_bytes(with_slirps_resolver(Path(mount["source"]).read_bytes()))
    file.chmod(0o644)
    mount["source"] = str(file)


def with_slirps_resolver(resolv_conf: bytes) -> bytes:
    kept = [line for line in resolv_conf.splitlines(keepends=True) if not line.lstrip().startswith(b"nameserver")]
    return b"".join([b"nameserver " + _SLIRP_RESOLVER + b"\n", *kept])


def before_delete(notes: Path) -> None:
    """Remove the noted paths that are empty, each before its parent."""
    if not notes.exists():
        return
    noted = json.loads(notes.read_bytes())
    notes.unlink()
    root = Path(noted["root"])
    for name in noted["missing"]:
        if str(_resolve(root, name)) != name:  # the step has put a link there
            continue
        path = Path(f"{root}{name}")
        with contextlib.suppress(OSError):  # it is gone, or the step has filled it
            if path.is_dir():
                path.rmdir()
            elif path.is_file() and not path.stat().st_size:
                path.unlink()


def _resolve(root: Path, name: str) -> PurePosixPath:
    """Follow the links in a path as the step would, which never leads out of ``root``."""
    resolved = PurePosixPath("/")
    pending = list(PurePosixPath(name).parts)
    links = 0
    while pending:
        part = pending.pop(0)
        candidate = resolved.parent if part == ".." else PurePosixPath("/") if part.startswith("/") else resolved / part
        if candidate.name and Path(f"{root}{candidate}").is_symlink():
            links += 1
            if links > _MAX_LINKS:
                return PurePosixPath("/")
            pending[:0] = Path(f"{root}{candidate}").readlink().parts
        else:
            resolved = candidate
    return resolved


def _hide_locks(mounts: list[dict[str, Any]], caches: Path) -> None:
    """Give each cache mount a folder in ``caches``, in place of the one in which buildah also keeps the lock.

    buildah has bound that folder into the bundle, so the mount table tells which cache it is.
    """
    for line in Path("/proc/self/mountinfo").read_bytes().splitlines():
        origin, point = line.split(b" ")[3:5]
        name = origin.partition(b"/buildah-cache/")[2]
        for mount in mounts if name else ():
            source = Path(mount.get("source", ""))
            if os.fsencode(source.resolve()).replace(b" ", rb"\040") == point:
                mount["source"] = str(_folder_like(source, caches / hashlib.sha256(name).hexdigest()))


def _folder_like(model: Path, folder: Path) -> Path:
    if not folder.exists():
        status = model.stat()
        folder.mkdir(parents=True, exist_ok=True)
        os.chown(folder, status.st_uid, status.st_gid)
        folder.chmod(stat.S_IMODE(status.st_mode))
    return folder


def main(notes: str, caches: str, network: str, verb: str, *arguments: str) -> None:
    if verb == "create":
        before_create(Path(arguments[arguments.index("--bundle") + 1]), Path(notes), caches, network)
    else:
        before_delete(Path(notes))


if __name__ == "__main__":
    main(*sys.argv[1:])
