"""etcd's users and roles, as a single value that is replaced and stored atomically."""

import base64
import hashlib
import hmac
from bisect import insort
from dataclasses import dataclass, field
from typing import Any

import bcrypt
import orjson

from sextant._systems.etcd.auth.permissions import Permission, PermissionType, UserPermissions, is_valid
from sextant._systems.etcd.errors import Code, CodedError, Reason, RefusedError

ROOT = "root"
_COST = 10
"""The bcrypt cost, as in etcd. A hash takes about 50 ms."""
MAX_PASSWORD_BYTES = 72
"""The maximum password length; bcrypt ignores anything beyond it."""
DUMMY_PASSWORD_HASH = b"$2b$%d$%b" % (_COST, b"." * 53)
"""A dummy hash that matches no password but takes as long to check as a real one."""
_SCRYPT = {"n": 2**14, "r": 8, "p": 1}
_SCRYPT_SALT_BYTES = 16


@dataclass(slots=True)
class User:
    """An etcd user. ``password`` is a bcrypt hash, empty for a user who authenticates only by certificate."""

    password: bytes = b""
    roles: list[str] = field(default_factory=list)


@dataclass(slots=True)
class UsersAndRoles:
    """Users and roles by name. As in etcd, each change increments the auth ``revision``."""

    is_enabled: bool = False
    revision: int = 1
    users: dict[str, User] = field(default_factory=dict)
    roles: dict[str, list[Permission]] = field(default_factory=dict)

    # users

    def add_user(self, name: str, password: bytes) -> None:
        if not name:
            raise RefusedError(Reason.USER_EMPTY)
        if name in self.users:
            raise RefusedError(Reason.USER_EXISTS)
        self.users[name] = User(password)
        self.revision += 1

    def delete_user(self, name: str) -> None:
        if self.is_enabled and name == ROOT:
            raise RefusedError(Reason.INVALID_AUTH_MGMT)
        self.user(name)
        del self.users[name]
        self.revision += 1

    def change_password(self, name: str, password: bytes) -> None:
        user = self.user(name)
        if user.password:
            user.password = password
        self.revision += 1

    def user(self, name: str) -> User:
        found = self.users.get(name)
        if found is None:
            raise RefusedError(Reason.USER_NOT_FOUND)
        return found

    def grant_role(self, name: str, role: str) -> None:
        user = self.user(name)
        if role != ROOT and role not in self.roles:
            raise RefusedError(Reason.ROLE_NOT_FOUND)
        if role not in user.roles:
            insort(user.roles, role)
            self.revision += 1

    def revoke_role(self, name: str, role: str) -> None:
        if self.is_enabled and name == role == ROOT:
            raise RefusedError(Reason.INVALID_AUTH_MGMT)
        user = self.user(name)
        if role not in user.roles:
            raise RefusedError(Reason.ROLE_NOT_GRANTED)
        user.roles.remove(role)
        self.revision += 1

    # roles

    def add_role(self, name: str) -> None:
        if not name:
            raise RefusedError(Reason.ROLE_EMPTY)
        if name in self.roles:
            raise RefusedError(Reason.ROLE_EXISTS)
        self.roles[name] = []
        self.revision += 1

    def delete_role(self, name: str) -> None:
        if self.is_enabled and name == ROOT:
            raise RefusedError(Reason.INVALID_AUTH_MGMT)
        self.role(name)
        del self.roles[name]
        for user in self.users.values():
            if name in user.roles:
                user.roles.remove(name)
        self.revision += 1

    def role(self, name: str) -> list[Permission]:
        """Return a role's permissions. The root role always has all permissions."""
        if name not in self.roles:
            raise RefusedError(Reason.ROLE_NOT_FOUND)
        return [Permission(PermissionType.READWRITE, b"", b"\0")] if name == ROOT else self.roles[name]

    def grant_permission(self, name: str, permission: Permission | None) -> None:
        if permission is None:
            raise RefusedError(Reason.PERMISSION_NOT_GIVEN)
        if not is_valid(permission):
            raise RefusedError(Reason.INVALID_AUTH_MGMT)
        self.role(name)
        others = [item for item in self.roles[name] if item[1:] != permission[1:]]
        insort(others, permission, key=lambda item: item.key)
        self.roles[name] = others
        self.revision += 1

    def revoke_permission(self, name: str, key: bytes, range_end: bytes) -> None:
        self.role(name)
        others = [item for item in self.roles[name] if item[1:] != (key, range_end)]
        if len(others) == len(self.roles[name]):
            raise RefusedError(Reason.PERMISSION_NOT_GRANTED)
        self.roles[name] = others
        self.revision += 1

    # switching

    def enable(self) -> None:
        if self.is_enabled:
            return
        if ROOT not in self.users:
            raise RefusedError(Reason.ROOT_USER_MISSING)
        if ROOT not in self.users[ROOT].roles:
            raise RefusedError(Reason.ROOT_ROLE_MISSING)
        self.is_enabled = True

    def disable(self) -> None:
        if self.is_enabled:
            self.is_enabled = False
            self.revision += 1

    # asking

    def is_admin(self, name: str) -> bool:
        user = self.users.get(name)
        return user is not None and ROOT in user.roles

    def permitted(self, name: str) -> UserPermissions:
        user = self.users.get(name)
        roles = [] if user is None else user.roles
        return UserPermissions(permission for role in roles for permission in self.roles.get(role, ()))

    # storing

    def dump(self) -> bytes:
        document = {
            "enabled": self.is_enabled,
            "revision": self.revision,
            "users": {name: [_text(user.password), user.roles] for name, user in self.users.items()},
            "roles": {
                name: [[item.type.value, _text(item.key), _text(item.range_end)] for item in permissions]
                for name, permissions in self.roles.items()
            },
        }
        return orjson.dumps(document)

    @classmethod
    def load(cls, data: bytes) -> UsersAndRoles:
        document: dict[str, Any] = orjson.loads(data)
        return cls(
            document["enabled"],
            document["revision"],
            {name: User(_bytes(password), list(roles)) for name, (password, roles) in document["users"].items()},
            {
                name: [Permission(PermissionType(kind), _bytes(key), _bytes(end)) for kind, key, end in permissions]
                for name, permissions in document["roles"].items()
            },
        )


def hash_password(password: str) -> bytes:
    """Return a password's bcrypt hash. It takes tens of milliseconds, so do not call it on the event loop."""
    data = password.encode()
    if len(data) > MAX_PASSWORD_BYTES:
        raise CodedError(
            Code.INVALID_ARGUMENT, f"sextant: the password has {len(data)} bytes; {MAX_PASSWORD_BYTES} are allowed"
        )
    return bcrypt.hashpw(data, bcrypt.gensalt(_COST))


def is_password(password: str, kept: bytes) -> bool:
    """Whether ``password`` matches the stored password hash ``kept``.

    It takes tens of milliseconds, so do not call it on the event loop.
    """
    data = password.encode()
    if kept.startswith(b"$2"):
        return bcrypt.checkpw(data[:MAX_PASSWORD_BYTES], kept)
    # of a store that was made before there was bcrypt
    salt, expected = kept[:_SCRYPT_SALT_BYTES], kept[_SCRYPT_SALT_BYTES:]
    return hmac.compare_digest(hashlib.scrypt(data, salt=salt, **_SCRYPT), expected)


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _bytes(text: str) -> bytes:
    return base64.b64decode(text)
