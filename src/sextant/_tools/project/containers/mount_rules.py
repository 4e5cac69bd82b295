"""What a service may mount of this machine, for containers and workloads alike."""

import os
import posixpath
import re
import shlex
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import Boundary

MAX_FILE_BYTES = 1 << 20
"""The API's limit for a Secret or ConfigMap."""
READABLE, EXECUTABLE = 0o444, 0o111
VIEW_NOTE = (
    "Docker's socket at {target} is a read-only view of this project, without variables and logs: "
    "--allow-path {socket} gives the whole engine, and with it control of the node"
)
STORED_ELSEWHERE = (
    "the volume {key} needs its driver or driver_opts: "
    "remove them for a local volume, or mount its storage here and bind that with --allow-path"
)
_DOCKERS_SOCKET = re.compile(r"/+(var/)?run/(user/[0-9]+/)?docker\.sock(\.raw)?")
_ENGINE_SOCKETS = {"docker.sock", "docker.sock.raw", "podman.sock"}
_SYSTEM_PATHS = (
    *("/etc/localtime", "/etc/timezone", "/usr/share/zoneinfo", "/etc/machine-id"),
    *("/etc/hosts", "/etc/resolv.conf", "/etc/passwd", "/etc/group"),
    *("/run/dbus", "/var/run/dbus", "/tmp/.X11-unix"),  # noqa: S108 - only compared
)
"""System files of which an image has its own, and folders that hold only sockets.

Folders such as ``/proc``, ``/lib/modules`` and ``/dev/dri`` are not among them: a service that mounts one needs it.
"""


def is_replaced_socket(source: Path, boundary: Boundary) -> bool:
    """Whether a bind mount's source is the socket of the machine's Docker, and the user has not allowed that one."""
    return bool(_DOCKERS_SOCKET.fullmatch(str(source))) and not boundary.contains(source)


def allowed_engine_socket(boundary: Boundary) -> Path | None:
    """Return the socket in a cluster's data directory, if the user has allowed it by name."""
    sockets = (path for path in boundary.allowed if path.match("run/docker.sock"))
    return next((path for path in sockets if (path.parents[1] / "kubeconfig").is_file()), None)


def describe_outside(source: Path, target: str) -> tuple[str, bool]:
    """Name a bind mount that is not allowed, and return whether the service must not start without it."""
    if _ENGINE_SOCKETS & {source.name, posixpath.basename(target)}:
        return f"Docker's socket at {target}, so calls to Docker's API will fail", False
    return f"the bind mount at {target}", not _is_dispensable(source)


def mount_root(source: Path, boundary: Boundary) -> Path:
    """Return the outermost allowed folder around a resolved path. No container can swap that one for a link."""
    if source.is_relative_to(boundary.root):
        return boundary.root
    return min(root for root in boundary.allowed if source.is_relative_to(root))


def git_warning(source: Path, target: str, boundary: Boundary) -> str:
    """Return why a mount of a part of a ``.git`` becomes read-only, or "" if the mount stays as it is."""
    if ".git" not in source.relative_to(mount_root(source, boundary)).parts or _may_write_git(source, boundary):
        return ""
    problem = f"{target} is read-only, as Git runs commands that are named in {source}"
    return f"{problem}: to write there, add --allow-path {shlex.quote(str(source))}"


def has_protected_git(source: Path, boundary: Boundary) -> bool:
    """Whether a writable folder has a ``.git`` that must be mounted read-only over it."""
    git = source / ".git"
    return os.access(git, os.F_OK) and not (git.is_symlink() or _may_write_git(git, boundary))


def _may_write_git(path: Path, boundary: Boundary) -> bool:
    """Whether a path in a ``.git`` may be written: the user has allowed it by name, not just a folder around it."""
    return any(".git" in allowed.parts and path.is_relative_to(allowed) for allowed in boundary.allowed)


def read_mounted_file(path: Path, boundary: Boundary) -> bytes:
    """Read the file of a secret or config."""
    if not path.is_file():
        raise DevError(f"{path} {'is not a file' if os.path.lexists(path) else 'does not exist'}")
    try:
        content = boundary.read(path, MAX_FILE_BYTES + 1)
    except OSError as error:
        raise DevError(f"{path} cannot be read: {error.strerror}") from error
    if len(content) > MAX_FILE_BYTES:
        raise DevError(f"{path} is larger than the 1 MiB that a secret or config may have: use a bind mount")
    return content


def create_folder(path: Path) -> None:
    """Create an allowed path that is absent, as Docker does. The node creates only what is below one."""
    try:
        if not path.exists() and path.suffix != ".sock":  # a folder would be in its server's way
            path.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise DevError(f"the folder {path} of a bind mount cannot be created: {error.strerror}") from error


def _is_dispensable(source: Path) -> bool:
    """Whether a service can start without a mount: it is a socket, a device or a system file, not data or settings."""
    if any(map(Path(os.path.normpath(source)).is_relative_to, _SYSTEM_PATHS)):
        return True
    try:
        return source.is_socket() or source.is_char_device()
    except OSError:  # the user may not look, so it could be a folder
        return False


def bound_folder(volume: JSONObject, boundary: Boundary) -> Path | None:
    """Return the folder that a volume's definition binds with ``o: bind``. Such a volume is a bind mount."""
    device = volume.get("driver_opts", {}).get("device")
    return boundary.root / device if device and "bind" in mount_flags(volume) else None


def mount_flags(volume: JSONObject) -> list[str]:
    """Return the options of ``mount`` in a volume's definition, such as ``bind`` and ``ro``."""
    return str(volume.get("driver_opts", {}).get("o", "")).split(",")


def is_stored_elsewhere(volume: JSONObject) -> bool:
    """Whether a volume's definition names storage, such as an NFS share, for which a claim is no substitute."""
    options = volume.get("driver_opts", {})
    has_device = bool(options.get("device")) and options.get("type") != "tmpfs"
    return has_device or (volume.get("driver") or "local") != "local"


def mode_of(path: Path) -> int:
    return READABLE | (EXECUTABLE if path.stat().st_mode & EXECUTABLE else 0)
