"""The key ranges that a user may read or write: the union of the permissions of the user's roles."""

from collections.abc import Iterable
from enum import Enum
from typing import NamedTuple

from sextant._systems.etcd.ranges import TO_THE_END, KeyRanges


class PermissionType(Enum):
    READ = 0
    WRITE = 1
    READWRITE = 2


class Permission(NamedTuple):
    type: PermissionType
    key: bytes
    range_end: bytes = b""


def is_valid(permission: Permission) -> bool:
    """Whether a permission's key range is non-empty."""
    _, key, range_end = permission
    return bool(key) and (not range_end or range_end == TO_THE_END or key < range_end)


class UserPermissions:
    """The key ranges that one user may read and write."""

    def __init__(self, permissions: Iterable[Permission]) -> None:
        granted = list(permissions)
        self.reads = _ranges(granted, PermissionType.READ)
        self.writes = _ranges(granted, PermissionType.WRITE)


def _ranges(permissions: Iterable[Permission], kind: PermissionType) -> KeyRanges:
    return KeyRanges((p.key, p.range_end) for p in permissions if p.type in (kind, PermissionType.READWRITE))
