"""The mount table of this process' namespace, in the format of proc_pid_mountinfo(5)."""

import os
import re
from pathlib import Path
from typing import NamedTuple

_MOUNTINFO = Path("/proc/self/mountinfo")


class MountInfo(NamedTuple):
    """A line of /proc/self/mountinfo. ``root`` is the mounted directory's path within its file system."""

    id: str
    parent: str
    device: str
    root: Path
    point: Path
    is_shared: bool
    options: tuple[str, ...]
    file_system: str
    source: str


def mount_table() -> list[MountInfo]:
    """Return the mounts, with the kernel's octal escapes in paths decoded."""
    return parse_mounts(os.fsdecode(_MOUNTINFO.read_bytes()))


def parse_mounts(text: str) -> list[MountInfo]:
    """Parse a mountinfo file. Only a newline ends a line and only a space a field: paths hold other white space."""
    return [_parse_line(line) for line in text.split("\n") if line]


def _parse_line(line: str) -> MountInfo:
    before, _, after = line.partition(" - ")
    mount_id, parent, device, root, point, options, *tags = map(_unescape, before.split(" "))
    file_system, _, rest = after.partition(" ")
    return MountInfo(
        mount_id,
        parent,
        device,
        Path(root),
        Path(point),
        is_shared=any(tag.startswith("shared:") for tag in tags),
        options=tuple(options.split(",")),
        file_system=_unescape(file_system),
        source=_unescape(rest.partition(" ")[0]),
    )


def _unescape(field: str) -> str:
    r"""Decode octal escapes, such as ``\040`` for a space. The kernel escapes only ASCII characters."""
    return re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), field)


def mount_of(path: Path) -> MountInfo | None:
    """Return the visible mount that holds ``path``; None if it is outside of this process' root directory."""
    descriptor = os.open(path, os.O_PATH | os.O_CLOEXEC)
    try:
        mount_id = Path(f"/proc/self/fdinfo/{descriptor}").read_text().partition("mnt_id:")[2].split()[0]
        return next((entry for entry in mount_table() if entry.id == mount_id), None)
    finally:
        os.close(descriptor)
