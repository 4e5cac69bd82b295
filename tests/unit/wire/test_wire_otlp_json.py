"""The transcoder of OTLP/JSON gives the bytes that protobuf's json_format gives, for every signal."""

import base64
import json
import math
import random

import pytest
from google.protobuf import json_format

from sextant._shared.foundation.concurrency.timeslices import TimeSlice, run_in_slices
from sextant._shared.wire.otlp_json import transcoder
from sextant._shared.wire.otlp_json.transcoder import transcode
from sextant._systems.collector.pdata.otlp_json import from_json
from sextant._systems.collector.pdata.payload import MESSAGE_TYPES
from sextant._systems.collector.pdata.signal import Signal
from sextant._systems.collector.pdata.validation import MalformedError
from sextant._systems.prometheus.remote.otlp import handler

pytestmark = pytest.mark.filterwarnings("ignore:Bool value:FutureWarning")

IDS = {"traceId", "spanId", "parentSpanId", "profileId", "trace_id", "span_id", "parent_span_id", "profile_id"}
LIMITS = [sign * 2**bits + step for bits in (31, 32, 62, 63, 64) for sign in (1, -1) for step in (-1, 0)]
ODD_VALUES = [
    *LIMITS,
    *map(str, LIMITS),
    *(None, True, False, 0, -1, -113, -113.0, 1.0, 1.5, -0.0, 1e19, 10**400, math.nan, math.inf),
    *("", "x", "+1", " 1", "1\n", "1e3", "1.5", "1e999", "NaN", "-Infinity", "true", "\ud800", "AB cd", "-_8", "é"),
    *([], ["x"], [1], [[]], [{}], {}, {"x": 1}),
]


def all_fields():
    types = [kind.DESCRIPTOR for kind in MESSAGE_TYPES.values()]
    for descriptor in types:
        for field in descriptor.fields:
            yield field
            if field.message_type and field.message_type not in types:
                types.append(field.message_type)


def by_protobuf(descriptor, document):
    def with_base64_ids(members):
        ids = {key: bytes.fromhex(members[key]) for key in IDS if isinstance(members.get(key), str)}
        return members | {key: base64.b64encode(value).decode() for key, value in ids.items()}

    document = json.loads(json.dumps(document), object_hook=with_base64_ids)
    message = json_format.ParseDict(document, descriptor._concrete_class(), ignore_unknown_fields=True)
    return message.SerializeToString()


def random_value(rng, field, depth):
    if field.message_type:
        return random_document(rng, field.message_type, depth + 1)
    if field.enum_type:
        value = rng.choice(field.enum_type.values)
        return rng.choice([value.name, value.number, 99, -1, "OF_A_LATER_VERSION"])
    data = rng.randbytes(rng.choice([0, 8, 16]))
    choices = {
        field.TYPE_BYTES: [data.hex(), data.hex().upper()] if field.name in IDS else [base64.b64encode(data).decode()],
        field.TYPE_STRING: ["", "a", 'é\0"\n😀', "x" * rng.randrange(120, 135)],
        field.TYPE_BOOL: [True, False],
        field.TYPE_DOUBLE: [0, -0.0, 7, rng.random(), "2.5", "NaN", "Infinity", "-Infinity"],
    }
    bits = 64 if field.cpp_type in (field.CPPTYPE_INT64, field.CPPTYPE_UINT64) else 32
    number = rng.getrandbits(bits)
    if field.cpp_type in (field.CPPTYPE_INT32, field.CPPTYPE_INT64):
        number -= 2 ** (bits - 1)
    number >>= rng.randrange(bits)
    return rng.choice(choices.get(field.type, [0, number, str(number)]))


def random_document(rng, descriptor, depth=0):
    """Return a valid document with its keys in any order and spelling, and with nulls and unknown fields."""
    members = {}
    for field in rng.sample(list(descriptor.fields), len(descriptor.fields)):
        if rng.random() < depth / 12:
            continue
        if rng.random() < 0.05:
            value = None
        elif field.default_value == []:
            value = [random_value(rng, field, depth) for _ in range(rng.choice([0, 1, 1, 2]))]
        else:
            value = random_value(rng, field, depth)
        members[field.containing_oneof or field] = (rng.choice([field.name, field.json_name]), value)
    return dict(members.values()) | rng.choice([{}, {"unknown": [{"name": 1}]}])


@pytest.mark.parametrize("seeds", [range(3), pytest.param(range(3, 40), marks=pytest.mark.slow)])
@pytest.mark.parametrize("signal", Signal)
def test_random_requests(signal, seeds):
    descriptor = MESSAGE_TYPES[signal].DESCRIPTOR
    for seed in seeds:
        document = random_document(random.Random(seed), descriptor)
        body = json.dumps(document).encode()
        expected = by_protobuf(descriptor, document)
        assert from_json(signal, body) == expected, seed
        if signal is Signal.METRICS:
            assert handler.from_json(body).SerializeToString() == expected, seed


@pytest.mark.ci
def test_every_field_takes_and_refuses_what_protobuf_does():
    for field in all_fields():
        arrays = [[value] for value in ODD_VALUES if value is not None and field.default_value == []]
        for value in ODD_VALUES + arrays:
            document = {field.name: value}
            item = value[0] if field.default_value == [] and isinstance(value, list) and value else value
            is_value = field.message_type and field.message_type.name in ("AnyValue", "ArrayValue")
            if (is_value and (isinstance(item, str) or item == ["x"])) or (field.message_type and item == "\ud800"):
                continue  # protobuf drops this text, or fails to look it up as a key
            if value in ("\ud800", ["\ud800"]) and field.enum_type:
                continue  # protobuf fails to look such a name up
            try:
                expected = by_protobuf(field.containing_type, document)
            except json_format.ParseError, ValueError, OverflowError:
                with pytest.raises(ValueError, match=f"^{field.json_name}: "):
                    transcode(field.containing_type, document)
            else:
                assert transcode(field.containing_type, document) == expected, document


def test_a_field_under_both_spellings():
    rng = random.Random(0)
    for field in all_fields():
        if field.containing_oneof is None and field.default_value != []:
            for second in (None, "UNKNOWN" if field.enum_type else random_value(rng, field, 5)):
                document = {field.name: random_value(rng, field, 5), field.json_name: second}
                assert transcode(field.containing_type, document) == by_protobuf(field.containing_type, document)


def with_attribute(value):
    return {"resourceMetrics": [{"resource": {"attributes": [{"value": value}]}}]}


@pytest.mark.parametrize("value", [[1], 1, True])
def test_a_plain_value_is_no_message(value):
    with pytest.raises(MalformedError, match="attributes: value: expected an object, but found"):
        from_json(Signal.METRICS, json.dumps(with_attribute(value)).encode())


@pytest.mark.parametrize(
    ("plain", "proper"), [("a", {"stringValue": "a"}), (["a"], {"arrayValue": {"values": [{"stringValue": "a"}]}})]
)
def test_text_in_place_of_a_value_is_kept(plain, proper):
    descriptor = MESSAGE_TYPES[Signal.METRICS].DESCRIPTOR
    assert transcode(descriptor, with_attribute(plain)) == by_protobuf(descriptor, with_attribute(proper))


def test_text_in_place_of_another_object_is_dropped_with_one_warning(caplog):
    transcoder._WARNED_OF.clear()
    descriptor = MESSAGE_TYPES[Signal.METRICS].DESCRIPTOR
    document = {"resourceMetrics": [{"resource": "shop", "schemaUrl": "kept"}] * 2}
    assert transcode(descriptor, document) == by_protobuf(descriptor, document)
    assert caplog.text.count("text in place of a Resource object") == 1


def test_messages_nest_100_deep():
    def nested(value):
        for _ in range(47):
            value = {"arrayValue": {"values": [value]}}
        return with_attribute(value)

    deepest = nested({"arrayValue": {}})
    expected = by_protobuf(MESSAGE_TYPES[Signal.METRICS].DESCRIPTOR, deepest)
    assert handler.from_json(json.dumps(deepest).encode()).SerializeToString() == expected
    with pytest.raises(MalformedError, match="max recursion depth of 100 exceeded"):
        from_json(Signal.METRICS, json.dumps(nested({"arrayValue": {"values": [{}]}})).encode())


def test_an_error_names_the_place_and_quotes_little():
    body = json.dumps(with_attribute({"intValue": "x" * 10_000})).encode()
    with pytest.raises(MalformedError, match=r"attributes: value: intValue: expected a number, but found 'x{64}'$"):
        from_json(Signal.METRICS, body)


@pytest.mark.parametrize(("encoding", "padding"), [("utf-8-sig", 0), ("utf-16", 0), ("utf-8", 2 << 20)])
def test_the_metrics_server_reads_other_encodings_and_large_bodies(encoding, padding):
    text = json.dumps(with_attribute({"stringValue": "é"}), ensure_ascii=False) + " " * padding
    request = handler.from_json(text.encode(encoding))
    assert request.resource_metrics[0].resource.attributes[0].value.string_value == "é"


async def test_one_long_array_within_an_item_gives_way(monkeypatch):
    pauses = []

    async def pause(piece):
        pauses.append(piece)

    monkeypatch.setattr(TimeSlice, "is_used_up", lambda _: True)
    monkeypatch.setattr(TimeSlice, "wait", pause)
    body = json.dumps(with_attribute({"arrayValue": {"values": [{}] * 5000}})).encode()
    await run_in_slices(lambda: from_json(Signal.METRICS, body), is_repeatable=False)
    assert len(pauses) >= 9
