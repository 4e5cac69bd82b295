"""Seeded random OTLP requests in usual and unusual encodings, and random processor configurations to run on them."""

import json
import struct
from random import Random

from google.protobuf.descriptor import FieldDescriptor as Field
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

KEYS = ["a", "b", "http.url", "http.method", "service.name", "m", "list", "é", "a.rather.long.attribute.key", ""]
TEXTS = [
    *["", "a", "GET", "42", "-7", "1.5", "true", "GET /users/17?token=abc", "ÄÖü €" * 3, "x" * 200, "k=v n=2"],
    *[
        '{"a":1,"m":{"b":"x","m":{"a":null}},"list":[1,"a",[2]]}',
        '{"b":"\\ud800","\\udc00":1}',
        '{"a":"\\ud800"}',
        "[1]",
        '{"a":-0,"b":[1e2,18446744073709551617,true,"2026-03"]}',
    ],
    *["ot=th:8", "0af7651916cd43dd8448eb211c80319c"],
]
INTEGERS = [0, 1, 2, 3, 9, 17, 200, 500, -1, 1 << 31, (1 << 63) - 1, -(1 << 63)]
COUNTS = {"attributes": 5, "values": 3, "spans": 3, "log_records": 3, "metrics": 3, "data_points": 2, "events": 2}
WIRE_TYPES = {
    **dict.fromkeys([Field.TYPE_FIXED64, Field.TYPE_SFIXED64, Field.TYPE_DOUBLE], 1),
    **dict.fromkeys([Field.TYPE_MESSAGE, Field.TYPE_STRING, Field.TYPE_BYTES], 2),
    Field.TYPE_FIXED32: 5,
}


def varint(number: int, padding: int = 0) -> bytes:
    number &= (1 << 64) - 1
    groups = [number >> shift & 0x7F for shift in range(0, max(number.bit_length(), 1) + 7 * padding, 7)]
    return bytes([group | 0x80 for group in groups[:-1]] + groups[-1:])


class Requests:
    """Encodes random messages. ``oddness`` is the chance of each liberty that the wire format allows."""

    def __init__(self, rng: Random, oddness: float) -> None:
        self.rng, self.oddness = rng, oddness

    def is_odd(self) -> bool:
        return self.rng.random() < self.oddness

    def message(self, descriptor, depth: int = 0) -> bytes:
        rng, fields = self.rng, []
        chosen = {oneof.name: rng.choice([*oneof.fields, *oneof.fields[:1] * 2]) for oneof in descriptor.oneofs}
        for field in descriptor.fields:
            if "strindex" in field.name or (field.containing_oneof and chosen[field.containing_oneof.name] != field):
                count = self.is_odd() and self.is_odd()
            elif field.is_repeated:
                count = rng.randint(depth < 3 and rng.random() < 0.9, COUNTS.get(field.name, 1 + (depth < 2)))
            else:
                count = (rng.random() < (0.97 if descriptor.name in {"KeyValue", "AnyValue"} else 0.7)) + self.is_odd()
            if depth < 11 or field.message_type is None:
                fields += [self.field(field, depth) for _ in range(count)]
        if self.is_odd():
            fields.append(rng.choice([b"\xf8\x07\x05", b"\xfa\x07\x02hi", b"\xfb\x07\x08\x01\xfc\x07", b"\x0d1234"]))
        if self.is_odd():
            rng.shuffle(fields)
        return b"".join(fields)

    def field(self, field, depth: int) -> bytes:
        rng = self.rng
        if field.type in {Field.TYPE_FIXED64, Field.TYPE_SFIXED64}:
            kind, data = 1, struct.pack("<q", rng.choice([*INTEGERS, 10**18 + rng.randrange(10**10)]))
        elif field.type == Field.TYPE_DOUBLE:
            kind, data = 1, struct.pack("<d", rng.choice([0.0, 1.0, 2.5, -1e30, float("inf")]))
        elif field.type == Field.TYPE_FIXED32:
            kind, data = 5, struct.pack("<I", rng.choice([0, 1, 257, (1 << 32) - 1]))
        elif field.type in {Field.TYPE_MESSAGE, Field.TYPE_STRING, Field.TYPE_BYTES}:
            content = self.content(field, depth)
            kind, data = 2, varint(len(content), self.is_odd()) + content
        else:
            kind, data = 0, varint(rng.choice(INTEGERS))
        return varint(field.number << 3 | kind, self.is_odd()) + data

    def content(self, field, depth: int) -> bytes:
        if field.message_type is not None:
            return self.message(field.message_type, depth + 1)
        if field.name.endswith("_id"):
            return bytes([self.rng.randrange(3)]) * (16 if field.name == "trace_id" else 8)
        return self.rng.choice(KEYS if field.name == "key" else TEXTS).encode()


def damaged(rng: Random, data: bytes) -> bytes:
    """Change, insert or remove a few bytes."""
    edited = bytearray(data)
    for _ in range(rng.randint(1, 3)):
        at = rng.randrange(len(edited) + 1)
        edited[at : at + rng.choice([0, 1, 1, 1, 5])] = rng.choice(
            [b"", b"\xff" * 11, b"\x7f", *[rng.randbytes(1)] * 5]
        )
    return bytes(edited)


def has_wrong_type(descriptor, data: bytes) -> bool:
    """Whether a known field has a wrong wire type. The Collector refuses that, and protobuf's decoder skips it."""
    for found in UnknownFieldSet(Empty.FromString(data)):
        field = descriptor.fields_by_number.get(found.field_number)
        if field is None:
            continue
        is_packed = field.is_repeated and found.wire_type == 2
        if found.wire_type != WIRE_TYPES.get(field.type, 0) and not is_packed:
            return True
        if field.message_type is not None and has_wrong_type(field.message_type, found.data):
            return True
    return False


def canonical(message) -> tuple:
    """Return a message's content, unknown fields included. An empty singular message is the same as none."""
    found = []
    for field, value in message.ListFields():
        if field.message_type is None:
            found.append((field.name, repr(value)))
        elif field.is_repeated:
            found.append((field.name, tuple(map(canonical, value))))
        elif (inner := canonical(value)) or field.containing_oneof:
            found.append((field.name, inner))
    return (*found, *((one.field_number, one.wire_type) for one in UnknownFieldSet(message)))


_TIMES = "time_unix_nano time dropped_attributes_count"
_OWN_PATHS = {
    "resource": "schema_url dropped_attributes_count",
    "scope": "name version schema_url",
    "span": "name name kind kind.string kind.deprecated_string status.code status.message trace_id trace_id.string "
    'span_id parent_span_id.string start_time_unix_nano end_time flags trace_state trace_state["ot"] links '
    "dropped_events_count",
    "spanevent": f"name event_index {_TIMES}",
    "log": 'body body body body.string body["a"] body["m"]["b"] body[0] severity_text severity_number flags '
    f"event_name observed_time span_id.string {_TIMES}",
    "metric": "name description unit type aggregation_temporality is_monotonic",
    "datapoint": "value_int value_double count time_unix_nano flags explicit_bounds positive.offset",
}
_AROUND = {"resource": [], "scope": ["resource"], "spanevent": ["span", "resource"], "datapoint": ["metric", "scope"]}
CONTEXTS = {
    "traces": ["span"] * 4 + ["spanevent", "scope", "resource"],
    "logs": ["log"] * 4 + ["scope", "resource"],
    "metrics": ["datapoint"] * 3 + ["metric", "scope", "resource"],
}
_PATTERNS = ["^http", "a", r"\d+", "(?P<a>[A-Z]+) (?P<m>.*)", "^$", ".", "é|Ä"]
_CONVERTERS = [
    "Concat([V,V],T)",
    "Concat([P,T],T)",
    "Len(V)",
    "Len(M)",
    "Int(V)",
    "Double(V)",
    "String(V)",
    "String(M)",
    "SHA256(P)",
    "FNV(P)",
    "ParseJSON(P)",
    "ParseJSON(J)",
    "ParseJSON(J)",
    "Split(P,T)",
    "ToUpperCase(P)",
    "Substring(P,0,2)",
    "Keys(M)",
    "Values(M)",
    "IsMap(V)",
    "IsList(V)",
    "Coalesce([P,V])",
    'ExtractPatterns(P,"(?P<b>[a-z]+)")',
    "ParseKeyValue(P)",
    "UnixNano(P)",
    "Now()",
    "ToKeyValueString(M)",
    "(P+N)",
    "(P-P)",
    "(P/N)",
    "(P*P)",
    "[V,V]",
    '{"a":V,"m":{"b":V}}',
    'ParseJSON(J)["m"]',
    "MapEach(M,(k,v)=>k)",
    "Filter(M,(k,v)=>IsString(v))",
    "Hex(P)",
    'ConvertCase(P,"snake")',
]
_EDITORS = [
    "set(P,V)",
    "set(P,V)",
    "set(P,V)",
    "set(P,T)",
    "set(P,N)",
    "set(M,V)",
    "set(M,M)",
    "set(M,ParseJSON(J))",
    "delete_key(M,K)",
    "delete_key(M,P)",
    "delete_key(P,K)",
    "delete_matching_keys(M,R)",
    "keep_matching_keys(M,R)",
    "keep_keys(M,[K,K])",
    "keep_keys(M,[K,P])",
    "replace_pattern(P,R,T)",
    'replace_pattern(P,R,"<$0>",SHA1)',
    "replace_pattern(P,R,P)",
    'replace_match(P,"G*",T)',
    'replace_all_patterns(M,"key",R,K)',
    'replace_all_patterns(M,"value",R,T)',
    'replace_all_patterns(M,"value",R,P)',
    'replace_all_matches(M,"*a*",T)',
    "truncate_all(M,4)",
    'truncate_all(M,5,true,"é")',
    "truncate_all(M,P)",
    "truncate_all(P,1)",
    "limit(M,2,[K])",
    "limit(M,3,[K,K])",
    "limit(M,0,[])",
    "merge_maps(M,M,S)",
    "merge_maps(M,V,S)",
    "merge_maps(M,ParseJSON(J),S)",
    "merge_maps(P,M,S)",
    'merge_maps(M,{"a":1,"list":[2]},S)',
    "flatten(M)",
    "flatten(M,K,1)",
    "flatten(P)",
    "keep_keys(P,[K,K])",
    'replace_all_patterns(P,"value",R,T)',
    'replace_pattern(P,R,"$1-$a")',
    "set(P,P)",
    "set(M,P)",
    "merge_maps(M,P,S)",
    "stringify_all(M)",
    "append(P,V)",
    "delete_index(P,0)",
    "clear(P)",
    "clear(M)",
]
_CONDITIONS = [
    "P?V",
    "P?V",
    "P?T",
    "P?N",
    "P?nil",
    "P?P",
    "IsMatch(P,R)",
    "IsMatch(P,P)",
    "IsString(P)",
    "IsMap(P)",
    "Bool(P)",
    "HasPrefix(P,T)",
    "true",
]
_OWN_EDITORS = {
    "span": [
        'set_semconv_span_name("1.37.0",K)',
        "set(status.code,N)",
        "set(status.message,T)",
        "set(start_time,end_time)",
        'set(P,T) where end_time - start_time > Duration("1s")',
        "set(P,Nanoseconds(end_time - start_time))",
    ],
    "log": ["set(time,observed_time)", "set(body,ParseJSON(J))", "flatten(body)", "delete_key(body,K)"],
    "metric": ["convert_sum_to_gauge()", "extract_count_metric(true)"],
    "datapoint": ["set(start_time,time)", "set(time_unix_nano,N)"],
}


class Ottl:
    """Writes random statements and conditions for one context, by filling the capital letters of templates."""

    def __init__(self, rng: Random, context: str) -> None:
        self.rng, self.context = rng, context
        self.owners = [context] * 4 + _AROUND.get(context, ["scope", "resource"])

    def statement(self) -> str:
        editor = self.filled(self.rng.choice(_EDITORS + _OWN_EDITORS.get(self.context, []) * 3), 0)
        return f"{editor} where {self.condition()}" if self.rng.random() < 0.3 else editor

    def condition(self) -> str:
        rng = self.rng
        if rng.random() < 0.25:
            return f"{rng.choice(['', 'not '])}({self.condition()} {rng.choice(['and', 'or'])} {self.condition()})"
        return self.filled(rng.choice(_CONDITIONS + ["IsRootSpan()"] * (self.context == "span")), 1)

    def filled(self, template: str, depth: int) -> str:
        padded = f" {template} "
        return "".join(
            self.part(char, depth)
            if char == "?" or (char in "PVMTKNRSJ" and not (before + after).strip("()[]{},:?+- "))
            else char
            for before, char, after in zip(padded, template, padded[2:], strict=False)
        )

    def part(self, letter: str, depth: int) -> str:
        rng = self.rng
        owner = rng.choice(self.owners)
        if letter == "V":
            simple = ["P", "P", "P", "T", "N", "nil", "true", "1.5", "M"]
            return self.filled(rng.choice(_CONVERTERS if depth < 2 and rng.random() < 0.4 else simple), depth + 1)
        if letter == "M":
            return f"{self.context}.cache" if owner == "metric" or rng.random() < 0.25 else f"{owner}.attributes"
        if letter == "P" and rng.random() < 0.35:
            return f"{owner}.{rng.choice(_OWN_PATHS[owner].split())}"
        if letter == "P":
            keys = ["M[K]"] * 8 + ["M[K][K]", "M[K][K][K]", "M[K][0]"] + ["M[P]"] * (depth < 2)
            return self.filled(rng.choice(keys), depth + 1)
        if letter == "?":
            return f" {rng.choice(['==', '==', '!=', '!=', '<', '<=', '>', '>='])} "
        choices = {"T": TEXTS, "K": KEYS, "N": INTEGERS[:-1], "R": _PATTERNS, "J": TEXTS[11:16]}
        return json.dumps(rng.choice(choices.get(letter, ["insert", "update", "upsert"])), ensure_ascii=False)


def _action(rng: Random) -> dict:
    name, key = (
        rng.choice(["insert", "update", "upsert", "delete", "hash", "extract", "convert"]),
        rng.choice(KEYS[:-1]),
    )
    options = {
        "delete": [{}, {"pattern": rng.choice(_PATTERNS)}, {"key": "", "pattern": "^h"}],
        "extract": [{"pattern": _PATTERNS[3]}],
        "convert": [{"converted_type": kind} for kind in ("int", "double", "string")],
    }
    sources = [
        {"value": rng.choice([*TEXTS[1:], *INTEGERS, True, 1.5, [1, "a"], {"a": {"b": 1}}])},
        {"from_attribute": rng.choice(KEYS[:-1])},
        {"from_attribute": rng.choice(KEYS[:-1]), "default_value": "d"},
        {"from_context": rng.choice(["metadata.tenant", "metadata.none", "client.address"])},
    ]
    return {"action": name, "key": key, **rng.choice(options.get("delete" if name == "hash" else name, sources))}


def _properties(rng: Random, signal: str) -> dict:
    kind = rng.choice(["strict", "regexp"])
    texts = rng.sample(TEXTS if kind == "strict" else _PATTERNS, 3)
    wanted = [{"key": rng.choice(KEYS[:-1]), "value": rng.choice([None, None, texts[0]])}]
    common = {"resources": wanted, "attributes": wanted, "libraries": [{"name": texts[0]}, {"name": texts[1]}]}
    options = {
        "traces": {**common, "services": texts, "span_names": texts, "span_kinds": ["SPAN_KIND_SERVER"]},
        "logs": {**common, "log_bodies": texts, "log_severity_texts": texts, "log_severity_number": {"min": 9}},
        "metrics": {"resources": wanted, "metric_names": texts},
    }[signal]
    return {"match_type": kind, **dict(rng.sample(sorted(options.items()), rng.choice([1, 1, 2])))}


def random_processor(rng: Random, signal: str) -> tuple[str, dict]:
    """Return the type and configuration of a random processor. A few are invalid."""
    type_ = rng.choice(["transform"] * 5 + ["filter"] * 2 + ["attributes"] * 2 + ["resource"])
    actions = [_action(rng) for _ in range(rng.randint(1, 4))]
    matching = {name: _properties(rng, signal) for name in ("include", "exclude") if rng.random() < 0.4}
    if type_ in {"attributes", "resource"}:
        return type_, {"actions": actions, **matching} if type_ == "attributes" else {"attributes": actions}
    if type_ == "filter" and signal == "traces" and matching:
        return type_, {"spans": matching}
    groups = []
    for _ in range(rng.randint(1, 3)):
        ottl = Ottl(rng, rng.choice(CONTEXTS[signal]))
        group = {"context": ottl.context, "error_mode": rng.choice(["ignore"] * 10 + ["silent", "propagate"])}
        if type_ == "filter" or rng.random() < 0.15:
            group["conditions"] = [ottl.condition() for _ in range(rng.randint(1, 2))]
        if type_ == "transform":
            group["statements"] = [ottl.statement() for _ in range(rng.randint(1, 4))]
            group["statements"] += ['set(attributes["cached"], cache)'] * (
                ottl.context != "metric" and rng.random() < 0.4
            )
            group["shared_cache"] = rng.random() < 0.1
        groups.append(group)
    return type_, {f"{signal[:-1]}_{'conditions' if type_ == 'filter' else 'statements'}": groups}
