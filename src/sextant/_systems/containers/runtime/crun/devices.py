"""Takes the machine's console from a container. crun adds it to every container's allowed devices; runc does not."""

import ctypes
import os
import struct
from pathlib import Path
from typing import Final

from sextant._shared.foundation import syscalls
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.cgroups import CgroupTree

_MAJOR, _MINOR = 5, 1
_LOAD_WORD, _AND, _JUMP_UNLESS_EQUAL, _MOVE, _EXIT = 0x61, 0x57, 0x55, 0xB7, 0x95
_CHARACTER_DEVICE: Final = 2
_PROGRAM: Final = (
    # opcode, destination register, source register, offset, constant. Register 1 points at type, major and minor.
    (_MOVE, 0, 0, 0, 1),  # allow
    (_LOAD_WORD, 2, 1, 0, 0),
    (_AND, 2, 0, 0, 0xFFFF),
    (_JUMP_UNLESS_EQUAL, 2, 0, 5, _CHARACTER_DEVICE),
    (_LOAD_WORD, 2, 1, 4, 0),
    (_JUMP_UNLESS_EQUAL, 2, 0, 3, _MAJOR),
    (_LOAD_WORD, 2, 1, 8, 0),
    (_JUMP_UNLESS_EQUAL, 2, 0, 1, _MINOR),
    (_MOVE, 0, 0, 0, 0),  # deny
    (_EXIT, 0, 0, 0, 0),
)
"""For cgroup v2, where a device is allowed only if each eBPF program of the cgroup allows it."""
_PROG_LOAD, _PROG_ATTACH = 5, 8
_PROG_TYPE_CGROUP_DEVICE, _ATTACH_CGROUP_DEVICE, _ALLOW_MULTI = 15, 6, 2


def deny_console(spec: JSONObject, cgroups: CgroupTree) -> None:
    """Deny the console in the cgroup of a created container, unless its ``spec`` allows it.

    Raises:
        OSError: the kernel has refused the rule.

    """
    path = spec["linux"].get("cgroupsPath", "").lstrip("/")
    if not path or any(map(_allows_console, spec["linux"].get("resources", {}).get("devices", ()))):
        return
    if cgroups.version == 2:
        attach_filter(cgroups.root / path)
    elif presence.exists(cgroups.root / "devices"):
        (cgroups.root / "devices" / path / "devices.deny").write_text(f"c {_MAJOR}:{_MINOR} rwm")


def _allows_console(rule: JSONObject) -> bool:
    is_character = rule.get("type") in (None, "", "a", "c")
    has_numbers = rule.get("major") in (None, -1, _MAJOR) and rule.get("minor") in (None, -1, _MINOR)
    return bool(rule["allow"]) and is_character and has_numbers


def attach_filter(group: Path) -> None:
    """Attach the program that denies the console to a cgroup of version 2. It ends with the cgroup."""
    code = b"".join(struct.pack("<BBhi", op, source << 4 | target, *rest) for op, target, source, *rest in _PROGRAM)
    instructions, no_license = ctypes.create_string_buffer(code), ctypes.create_string_buffer(1)
    addresses = (ctypes.addressof(instructions), ctypes.addressof(no_license))
    program = syscalls.bpf(_PROG_LOAD, struct.pack("=IIQQ", _PROG_TYPE_CGROUP_DEVICE, len(_PROGRAM), *addresses))
    try:
        directory = os.open(group, os.O_RDONLY | os.O_DIRECTORY)
        try:
            syscalls.bpf(_PROG_ATTACH, struct.pack("=IIII", directory, program, _ATTACH_CGROUP_DEVICE, _ALLOW_MULTI))
        finally:
            os.close(directory)
    finally:
        os.close(program)
