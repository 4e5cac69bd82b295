"""Conversion between protobuf message fields and the engine's request and response types."""

import dataclasses
from enum import Enum
from typing import Final

from sextant._shared.wire.proto.codec import Fields, ProtoError
from sextant._systems.etcd.engine import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    DeleteRangeResponse,
    Event,
    EventType,
    KeyValue,
    Operation,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    SortOrder,
    SortTarget,
    TxnRequest,
    TxnResponse,
    WatchRequest,
)
from sextant._systems.etcd.errors import Reason, RefusedError

type Reply = RangeResponse | PutResponse | DeleteRangeResponse | TxnResponse

NOPUT: Final = 0
NODELETE: Final = 1
_ORDERS: Final = {order.value: order for order in SortOrder}
_TARGETS: Final = {target.value: target for target in SortTarget}
_OPERANDS: Final = {
    CompareTarget.VERSION: "version",
    CompareTarget.CREATE: "create_revision",
    CompareTarget.MOD: "mod_revision",
    CompareTarget.VALUE: "value",
    CompareTarget.LEASE: "lease",
}


# requests


def range_request(fields: Fields) -> RangeRequest:
    if "sort_order" in fields or "sort_target" in fields:
        try:
            order, target = _ORDERS[fields.get("sort_order", 0)], _TARGETS[fields.get("sort_target", 0)]
        except KeyError:
            check_key(fields)
            raise RefusedError(Reason.INVALID_SORT_OPTION) from None
        fields = fields | {"sort_order": order, "sort_target": target}
    if "key" not in fields:
        raise RefusedError(Reason.EMPTY_KEY)
    return RangeRequest(**fields)


def put_request(fields: Fields) -> PutRequest:
    check_key(fields)
    return PutRequest(**fields)


def delete_range_request(fields: Fields) -> DeleteRangeRequest:
    check_key(fields)
    return DeleteRangeRequest(**fields)


def check_key(fields: Fields) -> None:
    if not fields.get("key"):
        raise RefusedError(Reason.EMPTY_KEY)


def txn_request(fields: Fields) -> TxnRequest:
    return TxnRequest(
        tuple(_compare(item) for item in fields.get("compare", ())),
        tuple(_operation(item) for item in fields.get("success", ())),
        tuple(_operation(item) for item in fields.get("failure", ())),
    )


def watch_request(fields: Fields) -> WatchRequest:
    filters = fields.get("filters", ())
    return WatchRequest(
        # no key means the smallest one
        key=fields.get("key") or b"\0",
        range_end=fields.get("range_end", b""),
        start_revision=fields.get("start_revision", 0),
        prev_kv=fields.get("prev_kv", False),
        no_put=NOPUT in filters,
        no_delete=NODELETE in filters,
        progress_notify=fields.get("progress_notify", False),
    )


def _compare(fields: Fields) -> Compare:
    target = _member(CompareTarget, fields.get("target", 0))
    empty: int | bytes = b"" if target is CompareTarget.VALUE else 0
    return Compare(
        fields.get("key", b""),
        target,
        _member(CompareResult, fields.get("result", 0)),
        fields.get(_OPERANDS[target], empty),
        fields.get("range_end", b""),
    )


def _operation(fields: Fields) -> Operation:
    # the checks of keys come with those of the whole transaction: sizes first, as in etcd
    if (inner := fields.get("request_put")) is not None:
        return PutRequest(**({"key": b""} | inner))
    if (inner := fields.get("request_range")) is not None:
        return range_request({"key": b""} | inner)
    if (inner := fields.get("request_delete_range")) is not None:
        return DeleteRangeRequest(**({"key": b""} | inner))
    if (inner := fields.get("request_txn")) is not None:
        return txn_request(inner)
    raise RefusedError(Reason.KEY_NOT_FOUND)


def _member[E: Enum](kind: type[E], number: int) -> E:
    try:
        return kind(number)
    except ValueError:
        raise ProtoError(f"unknown value {number} for enum {kind.__name__}") from None


# requests of a client


def request_fields(request: Operation) -> Fields:
    """Convert ``request`` to the fields of its protobuf message."""
    if isinstance(request, TxnRequest):
        return {
            "compare": [_compare_fields(compare) for compare in request.compare],
            "success": [{_ASKED[type(item)]: request_fields(item)} for item in request.success],
            "failure": [{_ASKED[type(item)]: request_fields(item)} for item in request.failure],
        }
    if isinstance(request, PutRequest):
        return request._asdict()
    fields = {item.name: getattr(request, item.name) for item in dataclasses.fields(request)}
    if isinstance(request, RangeRequest):
        fields |= {"sort_order": request.sort_order.value, "sort_target": request.sort_target.value}
    return fields


def _compare_fields(compare: Compare) -> Fields:
    return {
        "key": compare.key,
        "range_end": compare.range_end,
        "target": compare.target.value,
        "result": compare.result.value,
        _OPERANDS[compare.target]: compare.operand,
    }


def watch_fields(request: WatchRequest) -> Fields:
    filters = [number for number, is_set in ((NOPUT, request.no_put), (NODELETE, request.no_delete)) if is_set]
    return {
        "key": request.key,
        "range_end": request.range_end,
        "start_revision": request.start_revision,
        "prev_kv": request.prev_kv,
        "filters": filters,
        "progress_notify": request.progress_notify,
    }


# replies


def kv_fields(kv: KeyValue) -> Fields:
    return kv._asdict()


def kv_of(fields: Fields) -> KeyValue:
    get = fields.get
    return KeyValue(
        get("key", b""),
        get("value", b""),
        get("create_revision", 0),
        get("mod_revision", 0),
        get("version", 0),
        get("lease", 0),
    )


def event_fields(event: Event) -> Fields:
    previous = None if event.prev_kv is None else kv_fields(event.prev_kv)
    return {"type": event.type.value, "kv": kv_fields(event.kv), "prev_kv": previous}


def event_of(fields: Fields) -> Event:
    previous = fields.get("prev_kv")
    kind = EventType.DELETE if fields.get("type") else EventType.PUT
    return Event(kind, kv_of(fields["kv"]), None if previous is None else kv_of(previous))


def reply_fields(response: Reply, header: Fields) -> Fields:
    """Convert an engine response to the fields of its protobuf message. ``header`` is the top-level ResponseHeader."""
    if isinstance(response, RangeResponse):
        kvs = [kv_fields(kv) for kv in response.kvs]
        return {"header": header, "kvs": kvs, "more": response.more, "count": response.count}
    if isinstance(response, PutResponse):
        return {"header": header, "prev_kv": None if response.prev_kv is None else kv_fields(response.prev_kv)}
    if isinstance(response, DeleteRangeResponse):
        previous = [kv_fields(kv) for kv in response.prev_kvs]
        return {"header": header, "deleted": response.deleted, "prev_kvs": previous}
    inner = [{_ANSWERED[type(item)]: reply_fields(item, _inner_header(item))} for item in response.responses]
    return {"header": header, "succeeded": response.succeeded, "responses": inner}


def _inner_header(response: Reply) -> Fields:
    # etcd leaves the revision out of a nested transaction's header
    return {} if isinstance(response, TxnResponse) else {"revision": response.revision}


def reply_of(kind: str, fields: Fields) -> Reply:
    """Convert protobuf fields to an engine response. ``kind`` is the ResponseOp field, such as ``response_range``."""
    revision = fields.get("header", {}).get("revision", 0)
    if kind == "response_range":
        kvs = [kv_of(kv) for kv in fields.get("kvs", ())]
        return RangeResponse(revision, kvs, fields.get("count", 0), fields.get("more", False))
    if kind == "response_put":
        previous = fields.get("prev_kv")
        return PutResponse(revision, None if previous is None else kv_of(previous))
    if kind == "response_delete_range":
        return DeleteRangeResponse(revision, fields.get("deleted", 0), [kv_of(kv) for kv in fields.get("prev_kvs", ())])
    responses = [reply_of(name, inner) for item in fields.get("responses", ()) for name, inner in item.items()]
    return TxnResponse(revision, fields.get("succeeded", False), responses)


_ASKED: Final[dict[type, str]] = {
    RangeRequest: "request_range",
    PutRequest: "request_put",
    DeleteRangeRequest: "request_delete_range",
    TxnRequest: "request_txn",
}
_ANSWERED: Final[dict[type, str]] = {
    RangeResponse: "response_range",
    PutResponse: "response_put",
    DeleteRangeResponse: "response_delete_range",
    TxnResponse: "response_txn",
}
