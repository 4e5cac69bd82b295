"""Authorizes the use of leases, which takes a permission for each of their keys.

The keys of a large lease are checked in time slices, while others may attach more. So a last check, which its caller
makes in the same turn of the event loop as the request, covers what has changed meanwhile.
"""

from collections.abc import Callable, Iterable
from typing import Final

from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._systems.etcd.auth.access import AuthStore, Caller
from sextant._systems.etcd.embedded import EmbeddedEngine

KEYS_AT_ONCE: Final = 500


class LeaseAccess:
    """The check of one request. ``require`` raises unless the caller has the permission for the given keys."""

    def __init__(
        self,
        engine: EmbeddedEngine,
        access: AuthStore,
        caller: Caller,
        require: Callable[[Caller, Iterable[bytes]], None],
    ) -> None:
        self._engine = engine
        self._access = access
        self._caller = caller
        self._require = require
        self._revision = engine.revision
        self._auth_revision = access.directory.revision
        self._checked: set[int] = set()

    async def check_ahead(self, lease_id: int) -> None:
        """Check the keys that a large lease has now. For a small one it does nothing, and does not yield."""
        attached = self._engine.hub.state.lease_keys.get(lease_id, ())
        if len(attached) <= KEYS_AT_ONCE or lease_id in self._checked or self._is_exempt():
            return
        piece = TimeSlice()
        keys = list(attached)
        while keys:
            await piece.next()
            self._require(self._caller, keys[-KEYS_AT_ONCE:])
            del keys[-KEYS_AT_ONCE:]
        self._checked.add(lease_id)

    def unchecked_keys(self, lease_id: int) -> list[bytes]:
        if lease_id in self._checked and self._auth_revision == self._access.directory.revision:
            return self._engine.keys_attached_after(lease_id, self._revision)
        return self._engine.keys_of_lease(lease_id)

    def check_rest(self, lease_id: int) -> None:
        self._access.require_somebody(self._caller)
        if not self._is_exempt():
            self._require(self._caller, self.unchecked_keys(lease_id))

    async def check(self, lease_id: int) -> None:
        await self.check_ahead(lease_id)
        self.check_rest(lease_id)

    def _is_exempt(self) -> bool:
        return not self._access.is_enabled or self._access.directory.is_admin(self._access.name_of(self._caller))
