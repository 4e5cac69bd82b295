"""The fast path: serves the most frequent requests without creating a task."""

from collections.abc import Awaitable
from typing import Final

from sextant._shared.wire.grpc import UnaryCall
from sextant._shared.wire.grpc.calls import LongReply, UnaryHandler
from sextant._shared.wire.proto.codec import ProtoError
from sextant._systems.etcd.engine import RangeRequest, StoreError
from sextant._systems.etcd.errors import RefusedError
from sextant._systems.etcd.etcd_api.context import ApiContext
from sextant._systems.etcd.etcd_api.large_replies import as_protobuf
from sextant._systems.etcd.etcd_api.status import status_of
from sextant._systems.etcd.etcd_proto import convert
from sextant._systems.etcd.etcd_proto.decode import decode_put, decode_txn
from sextant._systems.etcd.etcd_proto.encode import is_large, long_reply, reply
from sextant._systems.etcd.etcd_proto.messages import SCHEMA
from sextant._systems.etcd.mvcc import HistoryInLogError

_RANGE: Final = SCHEMA["RangeRequest"]


class FastPath:
    """Fast-path handlers for KV/Put, KV/Range and KV/Txn, used while authentication is disabled."""

    def __init__(self, api: ApiContext) -> None:
        self._api = api

    def handler(self, path: str, general: UnaryHandler) -> UnaryHandler:
        """Return the fast-path handler for the gRPC method ``path``, or ``general`` if the method has none.

        A fast-path handler falls back to ``general`` for requests that it cannot serve.
        """
        known: dict[str, UnaryHandler] = {
            "etcdserverpb.KV/Put": self._put,
            "etcdserverpb.KV/Range": self._range,
            "etcdserverpb.KV/Txn": self._txn,
        }
        quick = known.get(path)
        if quick is None:
            return general
        access = self._api.access

        def called(message: bytes, call: UnaryCall) -> bytes | list[bytes] | Awaitable[bytes | LongReply] | None:
            if access.is_enabled:
                return general(message, call)
            try:
                return quick(message, call)
            except HistoryInLogError, RefusedError:
                # those take time: one reads the log, the other waits until what it rests on is durable
                return general(message, call)
            except (StoreError, ProtoError) as exc:
                raise status_of(exc) from exc

        return called

    def _put(self, message: bytes, call: UnaryCall) -> None:
        def settle(error: StoreError | None) -> None:
            call.answer(answer if error is None else status_of(error))

        response = self._api.engine.begin_put(decode_put(message), settle)
        answer = reply(response, self._api.headers.field(response.revision))

    async def _txn(self, message: bytes, _: UnaryCall) -> bytes | LongReply:
        try:
            response = await self._api.engine.txn(decode_txn(message))
        except (StoreError, ProtoError) as exc:
            raise status_of(exc) from exc
        header = self._api.headers.field(response.revision)
        if is_large(response):
            return await as_protobuf(response, header)
        return reply(response, header)

    def _range(self, message: bytes, _: UnaryCall) -> bytes | list[bytes] | Awaitable[LongReply]:
        request = convert.range_request(_RANGE.decode(message))
        if request.range_end and self._api.engine.hub.state.is_long(request):
            return self._long_range(request)
        response = self._api.engine.range_now(request)
        header = self._api.headers.field(response.revision)
        if is_large(response):
            return as_protobuf(response, header)
        return long_reply(response, header)

    async def _long_range(self, request: RangeRequest) -> LongReply:
        try:
            response = await self._api.engine.range_in_slices(request)
        except StoreError as exc:
            raise status_of(exc) from exc
        return await as_protobuf(response, self._api.headers.field(response.revision))
