"""The protobuf codec on etcd's messages: what was encoded decodes to the same, and any bytes are safe."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.wire.proto.codec import MAX_DEPTH, Kind, ProtoError, Schema, encode_varint, length_delimited
from sextant._shared.wire.proto.jsonform import from_json, to_json
from sextant._systems.etcd.engine import (
    DeleteRangeResponse,
    Event,
    EventType,
    KeyValue,
    PutResponse,
    RangeResponse,
    StoreError,
    TxnResponse,
)
from sextant._systems.etcd.etcd_proto import convert
from sextant._systems.etcd.etcd_proto.decode import decode_put
from sextant._systems.etcd.etcd_proto.encode import Headers, event_field, long_reply, reply
from sextant._systems.etcd.etcd_proto.messages import SCHEMA

pytestmark = pytest.mark.slow

MESSAGES = sorted(SCHEMA, key=lambda message: message.name)
int64 = st.integers(-(2**63), 2**63 - 1)
SCALARS = {
    Kind.BYTES: st.binary(max_size=20),
    Kind.STRING: st.text(max_size=20),
    Kind.BOOL: st.booleans(),
    Kind.INT64: int64,
    Kind.UINT64: st.integers(0, 2**64 - 1),
    Kind.UINT32: st.integers(0, 2**32 - 1),
}


@st.composite
def documents(draw, message, depth=0):
    """Fields as decoding gives them: no zero values, at most one member of a oneof."""
    out, oneof_taken = {}, False
    for field in message.fields:
        if not draw(st.booleans()) or (field.in_oneof and oneof_taken):
            continue
        if field.message is not None:
            if depth > 3:
                continue
            values = documents(field.message, depth + 1)
        else:
            values = st.sampled_from(sorted(field.enum.values())) if field.enum else SCALARS[field.kind]
        value = draw(st.lists(values, max_size=3)) if field.is_repeated else draw(values)
        if value or field.in_oneof or (field.message is not None and not field.is_repeated):
            out[field.name] = value
            oneof_taken |= field.in_oneof
    return out


any_message = st.sampled_from(MESSAGES).flatmap(lambda message: st.tuples(st.just(message), documents(message)))


@given(any_message)
def test_round_trip(pair):
    message, fields = pair
    assert message.decode(message.encode(fields)) == fields


@given(any_message)
def test_json_round_trip(pair):
    message, fields = pair
    assert from_json(message, to_json(message, fields)) == fields


@given(st.sampled_from(MESSAGES), st.binary(max_size=200))
def test_any_bytes_are_a_message_or_refused(message, data):
    try:
        fields = message.decode(data)
    except ProtoError:
        return
    message.encode(fields)


@given(any_message, st.integers(20, 30), st.binary(max_size=10))
def test_unknown_fields_are_skipped(pair, number, extra):
    message, fields = pair
    unknown = length_delimited(encode_varint(number << 3 | 2), extra) + encode_varint(number << 3) + b"\x05"
    assert message.decode(unknown + message.encode(fields) + unknown) == fields


@given(any_message)
def test_every_cut_is_refused_or_shorter(pair):
    message, fields = pair
    data = message.encode(fields)
    for cut in range(len(data)):
        try:
            assert message.decode(data[:cut]) != fields
        except ProtoError:
            continue


def test_depth_is_bounded():
    data = b""
    for _ in range(MAX_DEPTH):
        data = length_delimited(b"\x12", length_delimited(b"\x22", data))
    with pytest.raises(ProtoError, match="deep"):
        SCHEMA["TxnRequest"].decode(data)


def test_later_values_win_and_messages_merge():
    schema = Schema("A: 1 x int64, 2 b B, 3 l ?int64, 4 r ?int64\nB: 1 x int64, 2 y int64")
    assert schema["A"].decode(b"\x08\x01\x08\x02") == {"x": 2}
    assert schema["A"].decode(b"\x12\x02\x08\x01\x12\x02\x10\x02") == {"b": {"x": 1, "y": 2}}
    assert schema["A"].decode(b"\x18\x00\x20\x00") == {"r": 0}


def test_repeated_numbers_packed_or_not():
    schema = Schema("A: 1 n *int64")
    assert schema["A"].decode(b"\x08\x01\x0a\x02\x02\x03") == {"n": [1, 2, 3]}
    assert schema["A"].encode({"n": [1, -1]}) == b"\x0a\x0b\x01" + b"\xff" * 9 + b"\x01"


def outcome(decode, data):
    try:
        return decode(data)
    except (ProtoError, StoreError) as refusal:
        return str(refusal)


@given(
    st.binary(max_size=3) | st.binary(min_size=126, max_size=130),
    st.binary(max_size=3) | st.binary(min_size=126, max_size=130),
    st.sampled_from([b"", b"\x18\x07", b"\x12\x01x", b"\x20\x01", b"\x30"]),
    st.integers(0, 3),
)
def test_a_put_is_read_as_the_table_says(key, value, more, cut):
    message = SCHEMA["PutRequest"]
    data = message.encode({"key": key, "value": value}) + more
    data = data[: len(data) - cut]
    assert outcome(decode_put, data) == outcome(lambda data: convert.put_request(message.decode(data)), data)


kvs = st.builds(KeyValue, st.binary(max_size=5), st.binary(max_size=300), int64, int64, int64, int64)
revisions = st.integers(1, 2**63 - 1)
replies = st.recursive(
    st.builds(RangeResponse, revisions, st.lists(kvs, max_size=3), revisions, st.booleans())
    | st.builds(PutResponse, revisions, st.none() | kvs)
    | st.builds(DeleteRangeResponse, revisions, revisions, st.lists(kvs, max_size=3)),
    lambda inner: st.builds(TxnResponse, revisions, st.booleans(), st.lists(inner, max_size=3)),
    max_leaves=5,
)
NAMES = {RangeResponse: "Range", PutResponse: "Put", DeleteRangeResponse: "DeleteRange", TxnResponse: "Txn"}
KINDS = {"Range": "range", "Put": "put", "DeleteRange": "delete_range", "Txn": "txn"}


@given(st.lists(kvs, max_size=3), st.integers(0, 100))
def test_a_long_reply_is_the_same_in_slices(some, times):
    response = RangeResponse(9, some * times, len(some) * times)
    found = long_reply(response, b"")
    assert (found if isinstance(found, bytes) else b"".join(found)) == reply(response, b"")


@given(replies)
def test_fast_replies_are_those_of_the_table(response):
    name = NAMES[type(response)]
    message = SCHEMA[f"{name}Response"]
    headers = Headers(2**64 - 1, 7, 1)
    data = reply(response, headers.field(response.revision))
    header = {"cluster_id": 2**64 - 1, "member_id": 7, "revision": response.revision, "raft_term": 1}
    assert message.decode(data) == message.decode(message.encode(convert.reply_fields(response, header)))
    assert convert.reply_of(f"response_{KINDS[name]}", message.decode(data)) == without_nested_revisions(response)


def without_nested_revisions(response):
    if not isinstance(response, TxnResponse):
        return response
    inner = [without_nested_revisions(item) for item in response.responses]
    return replace(
        response, responses=[replace(item, revision=0) if isinstance(item, TxnResponse) else item for item in inner]
    )


@given(st.builds(Event, st.sampled_from(EventType), kvs, st.none() | kvs))
def test_fast_events_are_those_of_the_table(event):
    decoded = SCHEMA["WatchResponse"].decode(event_field(event))
    assert [convert.event_of(fields) for fields in decoded["events"]] == [event]
    assert event_field(event) == SCHEMA["WatchResponse"].encode({"events": [convert.event_fields(event)]})
