"""Mounts containerd's ``Mount`` messages, whose options are those of fstab."""

import os
from collections.abc import Iterable, Sequence
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.containers.runtime.errors import InvalidArgumentError
from sextant._systems.containers.runtime.system.mounts import (
    MS_BIND,
    MS_NODEV,
    MS_NOEXEC,
    MS_NOSUID,
    MS_RDONLY,
    MS_REMOUNT,
    bind,
    mount,
    mount_overlay_from,
)

_FLAGS = (  # the option that sets a flag, and the one that clears it
    ("ro", "rw", MS_RDONLY),
    ("nosuid", "suid", MS_NOSUID),
    ("nodev", "dev", MS_NODEV),
    ("noexec", "exec", MS_NOEXEC),
    ("sync", "async", 1 << 4),
    ("noatime", "atime", 1 << 10),
    ("nodiratime", "diratime", 1 << 11),
    ("relatime", "norelatime", 1 << 21),
    ("strictatime", "nostrictatime", 1 << 24),
)
_SET = {option: flag for option, _, flag in _FLAGS} | {"defaults": 0, "bind": MS_BIND, "rbind": MS_BIND}
_CLEAR = {option: flag for _, option, flag in _FLAGS}


def mount_all(mounts: Iterable[JSONMapping], target: Path) -> None:
    """Mount each of ``mounts`` at or below ``target``. Unmounting ``target`` undoes that, also after a failure."""
    root = target.resolve()
    for one in mounts:
        point = (root / one.get("target", "").lstrip("/")).resolve()
        if not point.is_relative_to(root):
            raise InvalidArgumentError(f"mount target {one['target']!r} leads out of the root file system")
        if point != root:
            bind(root, root)  # so that there is one mount above all others
        _mount(one, point)


def relative_layers(layers: Sequence[Path]) -> tuple[Path, str]:
    """Return the layers' common folder and a ``lowerdir`` relative to it, as ``compactLowerdirOption`` does."""
    directory = Path(os.path.commonpath([layer.parent.parent for layer in layers]))
    return directory, ":".join(str(layer.relative_to(directory)) for layer in layers)


def _fit_into_a_page(options: Sequence[str]) -> bool:
    return len(os.fsencode(",".join(options))) < os.sysconf("SC_PAGE_SIZE")


def _with_relative_layers(options: list[str]) -> tuple[Path | None, list[str]]:
    """Return the folder to mount an overlay from and its shorter options, or None and the same options."""
    for index, option in enumerate(options):
        name, _, value = option.partition("=")
        layers = [Path(path) for path in value.split(":")]
        if name == "lowerdir" and all(layer.is_absolute() for layer in layers):
            directory, lower = relative_layers(layers)
            return directory, [*options[:index], f"lowerdir={lower}", *options[index + 1 :]]
    return None, options


def _mount(one: JSONMapping, point: Path) -> None:
    flags = 0
    for option in one["options"]:
        flags = (flags | _SET.get(option, 0)) & ~_CLEAR.get(option, 0)
    options = [option for option in one["options"] if option not in _SET and option not in _CLEAR]
    directory = None
    if one["type"] == "overlay" and not _fit_into_a_page(options):
        directory, options = _with_relative_layers(options)
    if not _fit_into_a_page(options):  # the kernel would cut them short
        raise InvalidArgumentError("mount options are too long")
    data = ",".join(options)
    if directory:
        mount_overlay_from(directory, point, flags, data)
        return
    if not flags & MS_BIND:
        mount(one["source"], str(point), one["type"], flags, data)
        return
    if data:
        raise InvalidArgumentError(f"unsupported options of a bind mount: {data}")
    bind(Path(one["source"]), point, recursive="rbind" in one["options"])
    if flags != MS_BIND:
        locked = os.statvfs(point).f_flag & (MS_RDONLY | MS_NOSUID | MS_NODEV | MS_NOEXEC)
        mount("", str(point), flags=flags | locked | MS_REMOUNT)
