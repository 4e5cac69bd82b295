"""A container's mounts. Upstream counterpart: moby's ``volume/mounts``.

Clients write them in four ways: ``Mounts``, ``Binds``, ``Tmpfs`` and ``Config.Volumes``. All but ``Tmpfs`` become a
``Mount`` here.
"""

import posixpath
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.containers.docker.errors import DockerError, InvalidParameterError
from sextant._systems.containers.docker.model.decoding import Body, Unsigned

_PROPAGATIONS = ("private", "rprivate", "shared", "rshared", "slave", "rslave")
_MODE_GROUPS = (("ro", "rw"), ("z", "Z"), ("nocopy",), ("consistent", "cached", "delegated"), _PROPAGATIONS)
"""A mode has at most one word of each group. SELinux labels and consistency have no effect."""
_TMPFS_DEFAULTS = ("noexec", "nosuid", "nodev", "rprivate")


class BindOptions(Body, omit_defaults=True):
    propagation: str = ""
    non_recursive: bool = False
    create_mountpoint: bool = False
    read_only_non_recursive: bool = False
    read_only_force_recursive: bool = False


class DriverConfig(Body, omit_defaults=True):
    name: str = ""
    options: dict[str, str] | None = None


class VolumeOptions(Body, omit_defaults=True):
    no_copy: bool = False
    labels: dict[str, str] | None = None
    subpath: str = ""
    driver_config: DriverConfig | None = None


class TmpfsOptions(Body, omit_defaults=True):
    size_bytes: int = 0
    mode: Unsigned = 0


class Mount(Body, omit_defaults=True):
    """An entry of ``HostConfig.Mounts``. A volume without a ``source`` is anonymous."""

    type: str = ""
    source: str = ""
    target: str = ""
    read_only: bool = False
    consistency: str = ""
    bind_options: BindOptions | None = None
    volume_options: VolumeOptions | None = None
    tmpfs_options: TmpfsOptions | None = None


class MountPoint(NamedTuple):
    """A requested mount, with the ``Mode`` that ``inspect`` shows."""

    spec: Mount
    mode: str
    is_from_config: bool = False
    """Whether it is an entry of ``Config.Volumes``."""


def clean_path(path: str) -> str:
    """Return the shortest absolute form of a path. Unlike ``normpath``, it keeps no double slash at the start."""
    return posixpath.normpath("/" + path.lstrip("/"))


def validate(host_config: JSONMapping) -> None:
    for mount in declared(host_config):
        if problem := _problem(mount):
            raise InvalidParameterError(problem)
    for target in host_config.get("Tmpfs") or ():
        if problem := _target_problem(target):
            raise InvalidParameterError(problem)


def mount_points(config: JSONMapping, host_config: JSONMapping, borrowed: Sequence[str] = ()) -> dict[str, MountPoint]:
    """Return the mounts by destination. An entry of ``Config.Volumes`` yields to any other, and to ``borrowed``."""
    driver = host_config["VolumeDriver"]
    tmpfs = set(map(clean_path, host_config.get("Tmpfs") or ()))
    requested = [parse_bind(text, driver) for text in host_config["Binds"] or ()]
    requested += [MountPoint(mount, "") for mount in declared(host_config)]
    points = {}
    for mount, mode, _ in requested:
        destination = clean_path(mount.target)
        if destination in points or destination in tmpfs:
            raise InvalidParameterError(f"Duplicate mount point: {destination}")
        points[destination] = MountPoint(mount, mode or ("z" if mount.type == "volume" else ""))
    taken = {*points, *tmpfs, *borrowed}
    for destination in map(clean_path, config.get("Volumes") or ()):
        if problem := _target_problem(destination):
            raise InvalidParameterError(problem)
        if destination not in taken:
            options = VolumeOptions(driver_config=DriverConfig(driver))
            mount = Mount("volume", target=destination, volume_options=options)
            points[destination] = MountPoint(mount, "", is_from_config=True)
    return points


def parse_bind(text: str, driver: str = "") -> MountPoint:
    """Read an entry of ``Binds``: ``[SOURCE:]TARGET[:MODE]``, where the source is a path or a volume's name."""
    invalid = f"invalid volume specification: '{text}'"
    match text.split(":"):
        case [target] if target:
            source, mode = "", ""
        case [source, target] if source and not _is_mode(target):
            mode = ""
        case [source, target, mode] if source:
            if not _is_mode(mode):
                raise DockerError(f"invalid mode: {mode}")
        case _:
            raise DockerError(invalid)
    words = mode.split(",")
    propagation = next((word for word in words if word in _PROPAGATIONS), "")
    mount = Mount("bind" if source.startswith("/") else "volume", source, target, read_only="ro" in words)
    if mount.type == "bind" or propagation:
        mount.bind_options = BindOptions(propagation, create_mountpoint=True)
    if mount.type == "volume" or "nocopy" in words:
        mount.volume_options = VolumeOptions(no_copy="nocopy" in words, driver_config=DriverConfig(driver))
    if problem := _problem(mount):
        raise DockerError(f"{invalid}: {problem}")
    return MountPoint(mount, mode)


def parse_volumes_from(text: str) -> tuple[str, bool]:
    """Read ``CONTAINER[:MODE]``. Return the container, and whether its mounts become read-only."""
    if not text:
        raise InvalidParameterError("volumes-from specification cannot be an empty string")
    name, _, mode = text.partition(":")
    words = set(mode.split(","))
    if not _is_mode(mode) or words & {"nocopy", *_PROPAGATIONS}:
        raise InvalidParameterError(f"invalid mode: {mode}")
    return name, "ro" in words


def tmpfs_options(text: str) -> list[str]:
    """Return the OCI options for a value of ``Tmpfs``. Of ``noexec`` and ``exec``, the runtime obeys the later."""
    return [*_TMPFS_DEFAULTS, *filter(None, text.split(","))]


def tmpfs_text(mount: Mount) -> str:
    """Return the options of a tmpfs in ``Mounts`` as a value of ``Tmpfs``."""
    options = mount.tmpfs_options or TmpfsOptions()
    words = ["ro"] if mount.read_only else []
    if options.mode:
        words.append(f"mode={options.mode:o}")
    if options.size_bytes:
        words.append(f"size={options.size_bytes}")
    return ",".join(words)


def declared(host_config: JSONMapping) -> list[Mount]:
    return msgspec.convert(host_config.get("Mounts") or [], list[Mount])


def _is_mode(text: str) -> bool:
    words = text.split(",") if text else []
    return len(words) == sum(any(word in group for word in words) for group in _MODE_GROUPS)


def _problem(mount: Mount) -> str:
    problem = _target_problem(mount.target) or _type_problem(mount)
    return problem and f'invalid mount config for type "{mount.type}": {problem}'


def _target_problem(target: str) -> str:
    if not target:
        return "field Target must not be empty"
    if target.startswith("/") and clean_path(target) == "/":
        return "invalid specification: destination can't be '/'"
    return _path_problem(target)


def _path_problem(path: str) -> str:
    if "\0" in path:
        return "invalid mount path: it has a NUL character"
    return "" if path.startswith("/") else f"invalid mount path: '{path}' mount path must be absolute"


def _type_problem(mount: Mount) -> str:
    options = {"bind": mount.bind_options, "volume": mount.volume_options, "tmpfs": mount.tmpfs_options}
    if mount.type not in options:
        return "mount type unknown"
    for kind, given in options.items():
        if given is not None and kind != mount.type:
            return f"field {kind.title()}Options must not be specified"
    if mount.type == "bind":
        return _bind_problem(mount, mount.bind_options or BindOptions())
    if mount.type == "volume":
        return _volume_problem(mount, (mount.volume_options or VolumeOptions()).subpath)
    return "field Source must not be specified" if mount.source else ""


def _bind_problem(mount: Mount, options: BindOptions) -> str:
    if not mount.source:
        return "field Source must not be empty"
    if options.propagation not in ("", *_PROPAGATIONS):
        return f"invalid propagation mode: {options.propagation}"
    if options.read_only_force_recursive and (options.read_only_non_recursive or not mount.read_only):
        return "ReadOnlyForceRecursive needs ReadOnly, and conflicts with ReadOnlyNonRecursive"
    return _path_problem(mount.source)


def _volume_problem(mount: Mount, subpath: str) -> str:
    if subpath and not mount.source:
        return "must not set Subpath when using anonymous volumes"
    if posixpath.normpath(subpath).partition("/")[0] in ("", "..") or "\0" in subpath:
        return "subpath must be a relative path within the volume"
    if mount.read_only and not mount.source:
        return "must not set ReadOnly mode when using anonymous volumes"
    return ""
