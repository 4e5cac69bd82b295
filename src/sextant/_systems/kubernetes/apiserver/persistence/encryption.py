"""Encryption at rest: values are encrypted when written to the store and decrypted when read."""

from collections.abc import Callable, Sequence
from dataclasses import replace

from sextant._shared.kube.apimachinery import status
from sextant._systems.etcd import engine
from sextant._systems.kubernetes.apiserver.persistence.backend import Backend
from sextant._systems.kubernetes.apiserver.persistence.ciphers import Cipher


class EncryptedBackend:
    """A Backend that encrypts values. The first cipher encrypts; all may decrypt."""

    def __init__(self, inner: Backend, ciphers: Sequence[Cipher]) -> None:
        self._inner = inner
        self._ciphers = ciphers

    async def range(self, request: engine.RangeRequest) -> engine.RangeResponse:
        response = await self._inner.range(request)
        return replace(response, kvs=[self._opened(kv) for kv in response.kvs])

    async def txn(self, request: engine.TxnRequest) -> engine.TxnResponse:
        return await self._inner.txn(replace(request, success=tuple(map(self._sealed, request.success))))

    async def watch(self, request: engine.WatchRequest) -> engine.Watch:
        return _OpenedWatch(await self._inner.watch(request), self._opened)

    async def lease_grant(self, ttl: int, lease_id: int = 0) -> engine.LeaseStatus:
        return await self._inner.lease_grant(ttl, lease_id)

    async def is_stale(self, key: bytes) -> bool:
        """Whether the value stored at ``key`` was not encrypted by the first cipher, and so should be rewritten."""
        response = await self._inner.range(engine.RangeRequest(key))
        return any(_open(self._ciphers[0], kv) is None for kv in response.kvs)

    def _sealed(self, operation: engine.Operation) -> engine.Operation:
        if not isinstance(operation, engine.PutRequest):
            return operation
        cipher = self._ciphers[0]
        return operation._replace(value=cipher.prefix + cipher.seal(operation.value, operation.key))

    def _opened(self, entry: engine.KeyValue) -> engine.KeyValue:
        for cipher in self._ciphers:
            if (value := _open(cipher, entry)) is not None:
                return entry._replace(value=value)
        raise status.internal(f'unable to transform key "{entry.key.decode()}": no configured provider can read it')


def _open(cipher: Cipher, entry: engine.KeyValue) -> bytes | None:
    if not entry.value.startswith(cipher.prefix):
        return None
    return cipher.open(entry.value[len(cipher.prefix) :], entry.key)


class _OpenedWatch:
    def __init__(self, inner: engine.Watch, opened: Callable[[engine.KeyValue], engine.KeyValue]) -> None:
        self._inner = inner
        self._opened = opened

    async def next(self) -> engine.WatchBatch:
        batch = await self._inner.next()
        put = engine.EventType.PUT
        events = [engine.Event(put, self._opened(event.kv)) if event.type is put else event for event in batch.events]
        return engine.WatchBatch(batch.revision, events)

    def request_progress(self) -> None:
        self._inner.request_progress()

    def cancel(self) -> None:
        self._inner.cancel()
