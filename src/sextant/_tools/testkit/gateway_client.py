"""A test client for etcd's JSON API that never retries, so that each outcome is unambiguous.

A request returns a response, or raises ``RequestRefusedError`` (nothing changed) or ``UnknownOutcomeError``.
"""

import orjson

from sextant._shared.wire.http.messages import Transport, TransportError
from sextant._shared.wire.proto.jsonform import from_json, to_json
from sextant._systems.etcd.engine import DeleteRangeRequest, Operation, PutRequest, RangeRequest, StoreError, TxnRequest
from sextant._systems.etcd.etcd_proto import convert
from sextant._systems.etcd.etcd_proto.messages import SCHEMA
from sextant._tools.testkit.store_model import Response

_METHODS: dict[type, tuple[str, str, str, str]] = {
    RangeRequest: ("/v3/kv/range", "RangeRequest", "RangeResponse", "response_range"),
    PutRequest: ("/v3/kv/put", "PutRequest", "PutResponse", "response_put"),
    DeleteRangeRequest: ("/v3/kv/deleterange", "DeleteRangeRequest", "DeleteRangeResponse", "response_delete_range"),
    TxnRequest: ("/v3/kv/txn", "TxnRequest", "TxnResponse", "response_txn"),
}


class RequestRefusedError(StoreError):
    """The request was rejected and changed nothing."""


class UnknownOutcomeError(StoreError):
    """The request may or may not have been applied, or may still be."""


class GatewayClient:
    """A test client for etcd's JSON API that never retries.

    Requests may be concurrent. It keeps no state except the transport's connections.
    """

    def __init__(self, transport: Transport, timeout_seconds: float = 10.0) -> None:
        self._transport = transport
        self._timeout = timeout_seconds

    async def send(self, request: Operation) -> Response:
        """Send ``request`` once, without retrying, and return the response.

        Raises:
            RequestRefusedError: it was rejected, or certainly never sent.
            UnknownOutcomeError: it may or may not have been applied.

        """
        path, asked, answered, kind = _METHODS[type(request)]
        body = orjson.dumps(to_json(SCHEMA[asked], convert.request_fields(request)))
        try:
            reply = await self._transport.request("POST", path, body=body, timeout_seconds=self._timeout)
            document = orjson.loads(reply.body)
        except TransportError as exc:
            if exc.sent:
                raise UnknownOutcomeError(str(exc)) from exc
            raise RequestRefusedError(str(exc)) from exc
        except (TimeoutError, orjson.JSONDecodeError) as exc:
            raise UnknownOutcomeError(repr(exc)) from exc
        if reply.status >= 500:
            raise UnknownOutcomeError(str(document))
        if reply.status != 200:
            raise RequestRefusedError(str(document))
        return convert.reply_of(kind, from_json(SCHEMA[answered], document))
