"""Requests in which one thing is untidy. The kind of each field in the schema suggests its variations."""

import copy
import datetime as dt
import gzip
import json
from dataclasses import dataclass

from google.protobuf.descriptor import FieldDescriptor as Field

from sextant._systems.prometheus.remote.compression import pack
from tests.support.otlp_fuzz import varint
from tests.support.sloppy_telemetry.documents import RAW, delimited, encoded, encoded_field, is_id, places

JSON, PROTOBUF = "application/json", "application/x-protobuf"
_TEXTS = ["", " ", "_", "a b", "é", "1a", "__name__", "job", "le"]


@dataclass
class Sloppy:
    """A request. ``title`` says what is untidy about it."""

    title: str
    headers: dict[str, str]
    body: bytes
    query: str = ""


def sloppy(rng, descriptor, document, content_type):
    """Vary ``document``, which is changed, or else its envelope. A content type with ``proto=`` means remote write."""
    is_json = content_type == JSON
    title = "envelope"
    if rng.random() < 0.92:
        found = list(places(descriptor, document))
        field = rng.choice(list({field.full_name: field for _, field, _ in found}.values()))
        path, _, holder = rng.choice([place for place in found if place[1] == field])
        changes = _changes(field, holder, is_json=is_json)
        name = rng.choice(list(changes))
        del holder[field.json_name]
        holder.update(changes[name])
        title = f"{path} {name}"
    body = json.dumps(document).encode() if is_json else encoded(descriptor, document)
    request = Sloppy(f"{'json' if is_json else 'protobuf'} {title}", {"Content-Type": content_type}, body)
    is_remote_write = "proto=" in content_type
    if title == "envelope":
        _vary_envelope(rng, request, is_json=is_json, is_remote_write=is_remote_write)
    if is_remote_write:
        request.body = pack(request.body)
        request.headers.setdefault("Content-Encoding", "snappy")
    return request


def _changes(field, holder, *, is_json):
    """Return, by name, the entries that can stand for a field's entry in ``holder``."""
    key = field.json_name
    value = holder[key]
    changes = {"absent": {}}
    item = value[0] if field.is_repeated else value
    for name, other in _values(field, item, is_json=is_json).items():
        changes[name] = {key: [other, *value[1:]] if field.is_repeated else other}
    if field.is_repeated:
        changes["no items"] = {key: []}
        changes["twice"] = {key: value + value}
        changes["reversed"] = {key: value[::-1]}
    if field.is_repeated and field.message_type and "value" in item:
        second = {"stringValue": "1"} if isinstance(item["value"], dict) else item["value"] * 2
        changes["again with another value"] = {key: [*value, item | {"value": second}]}
    if is_json:
        changes["null"] = {key: None}
        changes["snake case"] = {field.name: value}
        changes["other case"] = {key.capitalize(): value}
        changes["unknown neighbour"] = {key: value, "later": {"a": [1]}}
        changes["other shape"] = {key: item if field.is_repeated else [value]}
    else:
        is_delimited = field.is_repeated or field.type in (Field.TYPE_MESSAGE, Field.TYPE_STRING, Field.TYPE_BYTES)
        mistyped = varint(field.number << 3 | 5) + b"1234" if is_delimited else delimited(field.number, b"1")
        changes["other wire type"] = {RAW: mistyped}
        changes["last and unpacked"] = {RAW: encoded_field(field, value, is_packed=False)}
        changes["unknown neighbour"] = {key: value, RAW: delimited(99, b"later")}
    return changes | _former(field, value, is_json=is_json)


def _values(field, value, *, is_json):
    """Return other values and other spellings of one value, by name."""
    if field.message_type:
        return {"empty": {}} | ({"text": "text", "null item": None} if is_json else {})
    if is_id(field):
        ids = {"empty": "", "zeros": "0" * len(value), "short": value[4:], "long": value + "00"}
        return ids | ({"upper case": value.upper(), "base64": "ChsKGwobChs=", "number": 7} if is_json else {})
    if field.type == Field.TYPE_STRING:
        others = [5, True] if is_json else ["caf\udce9"]
    elif field.type == Field.TYPE_BYTES:
        others = ["", "-_8=", "+/8", "not base64!"] if is_json else [""]
    elif field.type == Field.TYPE_BOOL:
        others = [False, "true", 1] if is_json else [False, 2]
    elif field.type == Field.TYPE_DOUBLE:
        spelled = [2, "2.5", "NaN", "nan", "Infinity", "-Inf", "", " 2", True]
        others = [0.0, -0.0, -2.5, *(spelled if is_json else map(float, ["nan", "inf", "-inf"]))]
    else:
        return _integers(field, int(value), is_json=is_json)
    return {f"={json.dumps(other)}": other for other in others + _TEXTS * (field.type == Field.TYPE_STRING)}


def _integers(field, number, *, is_json):
    found = {"=0": 0, "=-1": -1, "plus one": number + 1}
    if "time" in field.name:
        found |= {"coarser unit": number // 1000, "finer unit": min(number * 1000, 2**63 - 1)}
    else:
        found["=77"] = 77
    if not is_json:
        return found
    found |= {"number": number, "quoted": str(number), "quoted float": f"{number}.0", "signed": f"+{number}"}
    found |= {"float": float(number), "fraction": 1.5, "empty": "", "boolean": True, "huge": 2**64}
    if "time" in field.name:
        found["RFC 3339"] = dt.datetime.fromtimestamp(number // 10**9, dt.UTC).isoformat()
    if field.enum_type:
        name = field.enum_type.values_by_number[number].name
        short = name.rpartition("_")[2]
        found |= {"name": name, "lower name": name.lower(), "short name": short, "lower short name": short.lower()}
        found["unknown name"] = "LATER"
    return found


def _former(field, value, *, is_json):
    """Return the entries by which earlier versions of OTLP said the same."""
    key = field.json_name
    if field.name in ("scope_spans", "scope_metrics", "scope_logs"):
        if not is_json:
            former = {RAW: delimited(1000, encoded(field.message_type, value[0]))}
            return {"field 1000": former, "field 1000 too": {key: value, **former}}
        group = {"instrumentationLibrary" if name == "scope" else name: one for name, one in value[0].items()}
        library = {key.replace("scope", "instrumentationLibrary"): [group]}
        deprecated = {key.replace("scope", "deprecatedScope"): value}
        return {"former library": library, "former library too": {key: value, **library}, "deprecated": deprecated}
    if field.name == "attributes" and field.number != 1 and field.containing_type.name.endswith("DataPoint"):
        labels = [{"key": "a", "value": "b"}] if is_json else delimited(1, delimited(1, b"a") + delimited(2, b"b"))
        return {"former labels": {"labels" if is_json else RAW: labels}}
    if field.name in ("gauge", "sum") and field.message_type:
        time = value["dataPoints"][0]["timeUnixNano"]
        if is_json:
            data = copy.copy(value) | {"dataPoints": [{"timeUnixNano": time, "value": 7}]}
            return {"former integers": {f"int{key.capitalize()}": data}}
        point = b"\x19" + int(time).to_bytes(8, "little") + b"\x21" + (7).to_bytes(8, "little")
        rest = b"\x10\x02" if field.name == "sum" else b""
        return {"former integers": {RAW: delimited(field.number - 1, delimited(1, point) + rest)}}
    return {}


def _vary_envelope(rng, request, *, is_json, is_remote_write):
    kind, body = request.headers["Content-Type"], request.body
    headers = {
        "upper type": {"Content-Type": kind.upper()},
        "upper header name": {"CONTENT-TYPE": kind},
        "charset": {"Content-Type": f"{kind}; charset=utf-8"},
        "spaced type": {"Content-Type": kind.replace(";", " ; ")},
        "upper parameter": {"Content-Type": kind.replace("proto=", "Proto=")},
        "quoted parameter": {"Content-Type": kind.replace("proto=", 'proto="') + '"' * is_remote_write},
        "no parameter": {"Content-Type": kind.partition(";")[0]},
        "no type": {},
        "identity": {"Content-Type": kind, "Content-Encoding": "identity"},
    }
    for encoding in ("Snappy", "") if is_remote_write else ("gzip", "GZIP", "x-gzip"):
        headers[f"encoding={encoding}"] = {"Content-Type": kind, "Content-Encoding": encoding}
    bodies = {"empty body": b"", "cut body": body[:-1], "body twice": body + body, "final newline": body + b"\n"}
    if is_json:
        bodies |= {"null body": b"null", "{} body": b"{}", "[] body": b"[]", "byte order mark": b"\xef\xbb\xbf" + body}
        bodies["other signal"] = body.replace(b'"resource', b'"resourceOther', 1)
    name = rng.choice([*headers, *bodies, "query"])
    request.title += f" {name}"
    request.headers = headers.get(name, request.headers)
    request.body = gzip.compress(body) if "gzip" in name.lower() else bodies.get(name, body)
    request.query = "?Unknown=1" if name == "query" else ""
