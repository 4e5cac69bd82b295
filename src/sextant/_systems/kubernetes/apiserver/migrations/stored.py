"""Reads and rewrites stored objects directly, without validation, admission or a watch cache."""

from collections.abc import AsyncIterator, Callable
from dataclasses import replace

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.kinds.kinds import catalog
from sextant._systems.etcd.engine import (
    Compare,
    CompareResult,
    CompareTarget,
    KeyValue,
    PutRequest,
    RangeRequest,
    TxnRequest,
    prefix_end,
)
from sextant._systems.kubernetes.apiserver.persistence.backend import Backend
from sextant._systems.kubernetes.apiserver.persistence.ciphers import ENCRYPTED
from sextant._systems.kubernetes.apiserver.persistence.encryption import EncryptedBackend
from sextant._systems.kubernetes.apiserver.persistence.keys import ROOT, resource_prefix
from sextant._systems.kubernetes.apiserver.server import ApiServer

ALL = ROOT.encode()
"""The prefix of every object's key."""
_PAGE = 500

type Rewrite = Callable[[bytes], bytes]
"""Returns the new value for an object's JSON, or the same value."""


class StoredObjects:
    """The objects in an API server's store. ``is_supervised`` tells that they are those of ``sextant up``."""

    def __init__(self, server: ApiServer, *, is_supervised: bool) -> None:
        self.server = server
        self.is_supervised = is_supervised
        self.has_undecryptable = False
        """Whether an object was skipped, since none of the configured keys decrypts it."""

    async def entries(self, prefix: bytes) -> AsyncIterator[KeyValue]:
        """Yield the objects below a prefix, decrypted. Values that another program has stored are skipped."""
        request = RangeRequest(prefix, prefix_end(prefix), limit=_PAGE)
        while page := (await self.server.engine.range(request)).kvs:
            for stored in page:
                entry = await self.get(stored.key) if stored.value.startswith(ENCRYPTED) else stored
                if entry is not None and entry.value.startswith(b'{"apiVersion":'):
                    yield entry
            request = replace(request, key=page[-1].key + b"\0")

    async def has(self, key: bytes) -> bool:
        """Whether a key exists, even if it cannot be decrypted."""
        return bool((await self.server.engine.range(RangeRequest(key, count_only=True))).count)

    async def get(self, key: bytes) -> KeyValue | None:
        """Return a key's decrypted entry, or None if it is absent or cannot be decrypted."""
        try:
            found = (await self._backend(key).range(RangeRequest(key))).kvs
        except StatusError:
            self.has_undecryptable = True
            return None
        if found and found[0].value.startswith(ENCRYPTED):
            self.has_undecryptable = True
            return None
        return found[0] if found else None

    async def rewrite_all(self, prefix: bytes, rewrite: Rewrite) -> None:
        async for entry in self.entries(prefix):
            await self.rewrite(entry, rewrite)

    async def rewrite(self, entry: KeyValue | None, rewrite: Rewrite) -> None:
        """Store an entry's new value, with its lease. If another server has changed it, start again from that."""
        while entry is not None and (value := rewrite(entry.value)) != entry.value:
            is_unchanged = Compare(entry.key, CompareTarget.MOD, CompareResult.EQUAL, entry.mod_revision)
            put = PutRequest(entry.key, value, lease=entry.lease)
            if (await self._backend(entry.key).txn(TxnRequest((is_unchanged,), (put,)))).succeeded:
                return
            entry = await self.get(entry.key)

    def _backend(self, key: bytes) -> Backend:
        encryption = self.server.config.encryption
        ciphers = encryption.ciphers_of(*_resource_of(key)) if encryption else []
        return EncryptedBackend(self.server.engine, ciphers) if ciphers else self.server.engine


def built_in_prefix(group: str, plural: str) -> bytes:
    return resource_prefix(group, plural, built_in=True)


def _resource_of(key: bytes) -> tuple[str, str]:
    """Return the group and the plural of the resource that a key belongs to."""
    for resource in catalog().resources():
        if resource.persistent and key.startswith(built_in_prefix(resource.group, resource.plural)):
            home = catalog().storage_of(resource)
            return home.group, home.plural
    group, _, rest = key.removeprefix(ALL).decode(errors="replace").partition("/")
    return group, rest.partition("/")[0]
