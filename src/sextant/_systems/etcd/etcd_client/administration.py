"""Administrative requests: users, roles, members and maintenance."""

from collections.abc import Sequence
from dataclasses import dataclass

from sextant._shared.wire.proto.codec import Fields
from sextant._systems.etcd.auth.permissions import Permission, PermissionType
from sextant._systems.etcd.engine import Alarm
from sextant._systems.etcd.errors import Reason, RefusedError

_GET, _DEACTIVATE = 0, 2


@dataclass(frozen=True, slots=True)
class AuthStatus:
    """Whether authentication is enabled. ``revision`` increases with every change to users and roles."""

    is_enabled: bool
    revision: int


@dataclass(frozen=True, slots=True)
class HashKV:
    """The result of etcd's HashKV: the hash of the changes after ``compact_revision`` up to ``revision``.

    Members with the same data have the same hash.
    """

    hash: int
    compact_revision: int
    revision: int


class Administration:
    """The client's Auth, Cluster and Maintenance methods. Each raises ``StoreError`` if the server rejects it."""

    async def call(self, path: str, fields: Fields) -> Fields:
        raise NotImplementedError

    # authentication

    async def auth_status(self) -> AuthStatus:
        reply = await self._auth("AuthStatus")
        return AuthStatus(reply.get("enabled", False), reply.get("authRevision", 0))

    async def auth_enable(self) -> None:
        """Enable authentication. A user ``root`` must exist, and is granted the role ``root``."""
        try:
            await self._auth("AuthEnable")
        except RefusedError as error:
            if error.reason is not Reason.ROOT_ROLE_MISSING:
                raise
            if "root" not in await self.roles():
                await self.role_add("root")
            await self.user_grant_role("root", "root")
            await self._auth("AuthEnable")

    async def auth_disable(self) -> None:
        await self._auth("AuthDisable")

    # users

    async def users(self) -> list[str]:
        found: list[str] = (await self._auth("UserList")).get("users", [])
        return found

    async def user_add(self, name: str, password: str = "", *, no_password: bool = False) -> None:
        """Add a user. With ``no_password``, the user can authenticate only by a client certificate's common name."""
        await self._auth("UserAdd", name=name, password=password, options={"no_password": no_password})

    async def user_delete(self, name: str) -> None:
        await self._auth("UserDelete", name=name)

    async def user_roles(self, name: str) -> list[str]:
        found: list[str] = (await self._auth("UserGet", name=name)).get("roles", [])
        return found

    async def user_change_password(self, name: str, password: str) -> None:
        await self._auth("UserChangePassword", name=name, password=password)

    async def user_grant_role(self, name: str, role: str) -> None:
        await self._auth("UserGrantRole", user=name, role=role)

    async def user_revoke_role(self, name: str, role: str) -> None:
        await self._auth("UserRevokeRole", name=name, role=role)

    # roles

    async def roles(self) -> list[str]:
        found: list[str] = (await self._auth("RoleList")).get("roles", [])
        return found

    async def role_add(self, name: str) -> None:
        await self._auth("RoleAdd", name=name)

    async def role_delete(self, name: str) -> None:
        await self._auth("RoleDelete", role=name)

    async def role_permissions(self, name: str) -> list[Permission]:
        return [permission_of(fields) for fields in (await self._auth("RoleGet", role=name)).get("perm", ())]

    async def role_grant_permission(self, name: str, permission: Permission) -> None:
        """Grant a role access to a key or range, replacing the type of an existing permission for it."""
        kind, key, range_end = permission
        perm = {"permType": kind.value, "key": key, "range_end": range_end}
        await self._auth("RoleGrantPermission", name=name, perm=perm)

    async def role_revoke_permission(self, name: str, key: bytes, range_end: bytes = b"") -> None:
        """Revoke a role's permission for exactly this key or range."""
        await self._auth("RoleRevokePermission", role=name, key=key, range_end=range_end)

    async def _auth(self, method: str, **fields: object) -> Fields:
        return await self.call(f"etcdserverpb.Auth/{method}", fields)

    # members

    async def member_add(self, peer_urls: Sequence[str], *, is_learner: bool = False) -> int:
        """Add a member with these peer URLs to the cluster and return its id. The member joins when it is started.

        With ``is_learner``, it does not vote until it is promoted.
        """
        reply = await self.call("etcdserverpb.Cluster/MemberAdd", {"peerURLs": peer_urls, "isLearner": is_learner})
        member_id: int = reply["member"]["ID"]
        return member_id

    async def member_remove(self, member_id: int) -> None:
        await self.call("etcdserverpb.Cluster/MemberRemove", {"ID": member_id})

    async def member_update(self, member_id: int, peer_urls: Sequence[str]) -> None:
        await self.call("etcdserverpb.Cluster/MemberUpdate", {"ID": member_id, "peerURLs": peer_urls})

    async def member_promote(self, member_id: int) -> None:
        """Promote a learner to a voting member."""
        await self.call("etcdserverpb.Cluster/MemberPromote", {"ID": member_id})

    async def move_leader(self, member_id: int) -> None:
        """Transfer leadership to another member. The request must go to the current leader."""
        await self.call("etcdserverpb.Maintenance/MoveLeader", {"targetID": member_id})

    # the member in use

    async def hash_kv(self, revision: int = 0) -> HashKV:
        """Return the member's hash of the key-value history up to ``revision``, by default all of it."""
        reply = await self.call("etcdserverpb.Maintenance/HashKV", {"revision": revision})
        compacted = max(0, reply.get("compact_revision", 0))
        return HashKV(reply.get("hash", 0), compacted, reply.get("hash_revision", 0))

    async def defragment(self) -> None:
        """Defragment the member's storage. The member serves no requests meanwhile."""
        await self.call("etcdserverpb.Maintenance/Defragment", {})

    async def alarms(self) -> list[tuple[int, Alarm]]:
        """Return the active alarms, each with the id of its member."""
        return _alarms(await self.call("etcdserverpb.Maintenance/Alarm", {"action": _GET}))

    async def disarm(self, member_id: int, alarm: Alarm) -> list[tuple[int, Alarm]]:
        """Clear ``alarm`` on the member ``member_id``. Returns the cleared alarms, each with the id of its member."""
        fields = {"action": _DEACTIVATE, "memberID": member_id, "alarm": alarm.value}
        return _alarms(await self.call("etcdserverpb.Maintenance/Alarm", fields))


def permission_of(fields: Fields) -> Permission:
    return Permission(PermissionType(fields.get("permType", 0)), fields.get("key", b""), fields.get("range_end", b""))


def _alarms(reply: Fields) -> list[tuple[int, Alarm]]:
    return [(item.get("memberID", 0), Alarm(item["alarm"])) for item in reply.get("alarms", ())]
