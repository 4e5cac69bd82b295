"""OTLP that is written directly has the same bytes as the protobuf library's messages."""

import random
import struct

import pytest
from librt.strings import BytesWriter
from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValueList
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord, LogsData

from sextant._systems.collector.pdata import wire_writer
from tests.support.effort import scaled

LENGTHS = (0, 1, 2, 5, 30, 118, 121, 123, 125, 126, 127, 128, 129, 16_380, 16_384)


def some_text(chance):
    return chance.choice("a\0é髙😀") * chance.choice(LENGTHS[:-2] if chance.random() < 0.97 else LENGTHS)


def some_integer(chance):
    edge = chance.choice((1, -1)) * 2 ** chance.randrange(64) + chance.randrange(-1, 2)
    return min(max(edge, -(2**63)), 2**63 - 1)


def some_map(chance, depth=0):
    return {some_text(chance): some_value(chance, depth + 1) for _ in range(chance.randrange(4))}


def some_value(chance, depth=0):
    makers = (
        lambda: None,
        lambda: some_text(chance),
        lambda: chance.random() < 0.5,
        lambda: some_integer(chance),
        lambda: chance.choice((0.0, -0.0, -113.0, float("inf"), struct.unpack("f", chance.randbytes(4))[0])),
        lambda: chance.randbytes(chance.choice(LENGTHS[:-2])),
        lambda: [some_value(chance, depth + 1) for _ in range(chance.randrange(4))],
        lambda: some_map(chance, depth),
    )
    return chance.choice(makers if depth < 4 else makers[:-2])()


def pairs_of(values):
    return [{"key": key, "value": message_of(value)} for key, value in values.items()]


def message_of(value):
    if value is None:
        return AnyValue()
    if isinstance(value, list):
        return AnyValue(array_value={"values": [message_of(item) for item in value]})
    if isinstance(value, dict):
        return AnyValue(kvlist_value={"values": pairs_of(value)})
    field = {str: "string", bool: "bool", int: "int", float: "double", bytes: "bytes"}[type(value)]
    return AnyValue(**{f"{field}_value": value})


@pytest.mark.parametrize("seed", range(scaled(3)))
def test_values_and_attributes_have_the_bytes_of_the_library(seed):
    chance = random.Random(seed)
    for _ in range(300):
        value, attributes, out = some_value(chance), some_map(chance), BytesWriter()
        assert wire_writer.any_value(value) == message_of(value).SerializeToString()
        wire_writer.write_attributes(out, 0x0A, attributes)
        assert out.getvalue() == KeyValueList(values=pairs_of(attributes)).SerializeToString()


def test_fixed_fields_take_their_whole_range():
    out = BytesWriter()
    wire_writer.write_fixed64(out, 0x09, -1)
    wire_writer.write_fixed32(out, 0x45, 2**32 - 1)
    assert out.getvalue() == LogRecord(time_unix_nano=2**64 - 1, flags=2**32 - 1).SerializeToString()


def nested(levels):
    return {"k": nested(levels - 1)} if levels else "x"


@pytest.mark.parametrize(
    "value", ["\ud800", 2**63, -(2**63) - 1, {1: 2}, [object()], nested(wire_writer.MAX_DEPTH + 1)]
)
def test_a_value_that_otlp_cannot_hold_is_refused_and_nothing_is_written(value):
    out = BytesWriter()
    with pytest.raises(ValueError):
        wire_writer.write_key_value(out, 0x0A, "k", value)
    assert len(out) == 0


def test_the_deepest_value_can_be_decoded_inside_a_request():
    out = BytesWriter()
    wire_writer.write_key_value(out, 0x32, "k", nested(wire_writer.MAX_DEPTH))
    for tag in (0x12, 0x12, 0x0A):
        inner, out = out.getvalue(), BytesWriter()
        wire_writer.write_bytes(out, tag, inner)
    assert LogsData.FromString(out.getvalue()).SerializeToString() == out.getvalue()
