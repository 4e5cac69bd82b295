"""Fast decoders for the most frequent requests, without intermediate dictionaries."""

from typing import Final

from sextant._shared.foundation.tuples import maker
from sextant._shared.wire.proto.codec import decode_varint
from sextant._systems.etcd.engine import PutRequest, TxnRequest
from sextant._systems.etcd.etcd_proto import convert
from sextant._systems.etcd.etcd_proto.messages import SCHEMA

_KEY: Final = 0x0A
_VALUE: Final = 0x12
# fields of a transaction: what to do on success, and of an operation: a put
_SUCCESS: Final = 0x12
_REQUEST_PUT: Final = 0x12
_PUT: Final = SCHEMA["PutRequest"]
_TXN: Final = SCHEMA["TxnRequest"]
_put_request: Final = maker(PutRequest)


def decode_put(message: bytes) -> PutRequest:
    """Decode a PutRequest, with a fast path for just a value and a key shorter than 128 bytes."""
    end = len(message)
    if end > 2 and message[0] == _KEY and 0 < message[1] < 0x80:
        after_key = 2 + message[1]
        if after_key < end and message[after_key] == _VALUE:
            size, start = decode_varint(message, after_key + 1, end)
            if start + size == end:
                return _put_request((message[2:after_key], message[start:], 0, False, False, False))
    return convert.put_request(_PUT.decode(message))


def decode_txn(message: bytes) -> TxnRequest:
    """Decode a TxnRequest, with a fast path for transactions that contain only puts."""
    puts: list[PutRequest] = []
    at, end = 0, len(message)
    while at < end and message[at] == _SUCCESS:
        size, start = decode_varint(message, at + 1, end)
        at = start + size
        if at > end or size < 2 or message[start] != _REQUEST_PUT:
            break
        inner, begin = decode_varint(message, start + 1, at)
        # decode_put would refuse a missing key before an earlier put's fault is seen
        if begin + inner != at or inner < 2 or message[begin] != _KEY or message[begin + 1] == 0:
            break
        puts.append(decode_put(message[begin:at]))
    else:
        if at == end:
            return TxnRequest(success=tuple(puts))
    return convert.txn_request(_TXN.decode(message))
