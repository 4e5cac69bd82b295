"""Puts a container into the user namespace of a kept user. These functions block.

Its pod's namespaces belong to the node's user namespace, so the OCI runtime has no right to them once it is in the
nested one. It is therefore started inside them, and the node mounts their kernel file systems and sets their sysctls.
"""

import sys
from collections.abc import Callable
from pathlib import Path

import orjson

from sextant._shared.foundation.children.blocking import run_blocking
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.programs import find_program
from sextant._systems.containers.runtime.errors import InternalError
from sextant._systems.containers.runtime.keep_id.ids import KeptUser

_ENTERED = "entered-namespaces.v1.json"
"""In a bundle: the paths of the namespaces that its OCI spec leaves out, by the option of nsenter."""
_OPTIONS = {"network": "--net", "ipc": "--ipc", "uts": "--uts"}
_NAMESPACE_OF = {"sysfs": "network", "mqueue": "ipc", "proc": "pid"}
_IPC_SYSCTLS = ("kernel.msg", "kernel.sem", "kernel.shm", "fs.mqueue.")
_LOWEST_PORT = "net.ipv4.ip_unprivileged_port_start"
_PAUSE = Path(__file__).with_name("pause.py")


def joined_path(spec: JSONObject, kind: str) -> str:
    """Return the path of the existing namespace of one kind that a container joins, or ""."""
    return next((entry.get("path", "") for entry in spec["linux"]["namespaces"] if entry["type"] == kind), "")


def nest(spec: JSONObject, user: KeptUser, bundle: Path, make_mount_point: Callable[..., Path]) -> None:
    """Change an OCI spec for ``user``'s namespace. In place of its pod's PID namespace it gets one of its own."""
    linux, pod_pids = spec["linux"], joined_path(spec, "pid")
    entered = {option: path for kind, option in _OPTIONS.items() if (path := joined_path(spec, kind))}
    (bundle / _ENTERED).write_bytes(orjson.dumps(entered))
    prefix = entering(bundle)
    kinds = [entry["type"] for entry in linux["namespaces"] if _OPTIONS.get(entry["type"]) not in entered]
    linux["namespaces"] = [{"type": kind} for kind in (*kinds, "user")]
    linux |= {"uidMappings": user.uids.to_oci(), "gidMappings": user.gids.to_oci()}
    if pod_pids:
        pins = {kind: str(make_mount_point(is_folder=False)) for kind in ("user", "pid")}
        _start_pause(pod_pids, pins, user)
        for entry in linux["namespaces"]:
            if entry["type"] in pins:
                entry["path"] = pins[entry["type"]]
    if "uts" not in kinds:
        spec.pop("hostname", None)
    sysctls = linux.setdefault("sysctl", {})
    if "--net" in entered:  # no capability of the nested namespace counts there
        sysctls.setdefault(_LOWEST_PORT, "0")
    for name in [name for name in sysctls if name.startswith(("net.", *_IPC_SYSCTLS))]:
        _run([*prefix, "tee", f"/proc/sys/{name.replace('.', '/')}"], f"set the sysctl {name}", sysctls.pop(name))
    for mount in spec["mounts"]:
        if mount["type"] in _NAMESPACE_OF and _NAMESPACE_OF[mount["type"]] not in kinds:
            place, kind = str(make_mount_point()), mount["type"]
            _run([*prefix, "mount", "-n", "-t", kind, "-o", ",".join(mount["options"]), kind, place], f"mount {kind}")
            mount.update(type="bind", source=place, options=["rbind", *mount["options"]])


def _start_pause(pod_pids: str, pins: dict[str, str], user: KeptUser) -> None:
    """Make a user namespace and a PID namespace with a pause process, and mount them on the files ``pins``."""
    maps = {"uid_map": user.uids.to_kernel(), "gid_map": user.gids.to_kernel()}
    config = orjson.dumps({"namespaces": pins, "idMaps": maps}).decode()
    _run([sys.executable, "-I", "-S", str(_PAUSE), pod_pids, config], "start the init process")


def entering(bundle: Path, pid: int = 0) -> list[str]:
    """Return the words before the OCI runtime's command for a container. ``pid`` is its process, once it has one."""
    try:
        entered: dict[str, str] = orjson.loads((bundle / _ENTERED).read_bytes())
    except FileNotFoundError:
        return []
    options = [f"--target={pid}", *entered] if pid else [f"{option}={path}" for option, path in entered.items()]
    return [find_program("nsenter") or "nsenter", *options, "--"] if entered else []


def _run(command: list[str], action: str, text: str = "") -> None:
    done = run_blocking(*command, input=text, start_new_session=True)
    if done.returncode:
        raise InternalError(f"failed to {action} for a container that keeps its user: {done.stderr.strip()}")
