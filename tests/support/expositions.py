"""Random scrape responses in the protobuf format, in all the encodings that protobuf allows."""

import math
from itertools import accumulate, pairwise

from sextant._shared.promlib.textparse.protobuf import MESSAGES
from sextant._shared.wire.proto.codec import encode_varint, length_delimited

CONTENTS = ("counter", "gauge", "summary", "untyped", "histogram", "histogram")
UNKNOWN_FIELD = b"\xa2\x06\x01x"


def random_family(rng):
    kind = rng.choice([0, 1, 2, 3, 4, 4, 4, 5])
    content = _histogram if kind >= 4 else _summary if kind == 2 else _number
    metrics = [
        {
            "label": _labels(rng, a=rng.choice(["", "1", "é"]), otel_scope_name="lib"),
            CONTENTS[kind]: content(rng) | _some(rng, created_timestamp=_time(rng)),
            **_some(rng, timestamp_ms=rng.randrange(1, 2**41)),
        }
        for _ in range(rng.randrange(4))
    ]
    return {"name": f"m{kind}", "type": kind, "metric": metrics, **_some(rng, help="Help.", unit="seconds")}


def _some(rng, **fields):
    return {name: value for name, value in fields.items() if rng.random() < 0.5}


def _labels(rng, **pairs):
    return [{"name": name, "value": value} for name, value in _some(rng, **pairs).items()]


def _time(rng):
    return {"seconds": rng.randrange(2**31), "nanos": rng.randrange(10**9)}


def _exemplar(rng):
    labels = _labels(rng, trace_id=rng.choice("0aFx") * 32, Span_ID="12" * 8, empty="")
    return {"label": labels, "value": rng.random(), **_some(rng, timestamp=_time(rng))}


def _number(rng):
    return _some(rng, value=rng.choice([rng.random(), -math.inf, math.nan]), exemplar=_exemplar(rng))


def _summary(rng):
    quantiles = [{"quantile": rank, "value": rng.random()} for rank in rng.sample([0, 0.5, 1], rng.randrange(3))]
    return {"sample_count": rng.choice([0, 300, 2**63 + 4096]), "sample_sum": rng.random(), "quantile": quantiles}


def _histogram(rng):
    suffix = rng.choice(["", "_float"])
    bounds = sorted(rng.sample([-1, 0.5, 2, 1e6, math.inf], rng.randrange(5)))
    totals = list(accumulate(rng.choice([0, 1, 200]) for _ in bounds))
    buckets = [
        {"upper_bound": bound, f"cumulative_count{suffix}": total, **_some(rng, exemplar=_exemplar(rng))}
        for bound, total in zip(bounds, totals, strict=True)
    ]
    if rng.random() < 0.2:
        rng.shuffle(buckets)
    fields = {f"sample_count{suffix}": max([1, *totals]), "sample_sum": rng.random(), "bucket": buckets}
    if rng.random() < 0.5:
        return fields
    for side in ("positive", "negative"):
        spans = [{"offset": offset, "length": rng.randrange(4)} for offset in (-70, 0, 3) if rng.random() < 0.6]
        counts = [rng.choice([0, 1, 2**40]) for span in spans for _ in range(span["length"])]
        deltas = [after - before for before, after in pairwise([0, *counts])]
        fields |= {f"{side}_span": spans} | ({f"{side}_count": counts} if suffix else {f"{side}_delta": deltas})
    fields |= {"schema": rng.randrange(-4, 9), f"zero_count{suffix}": rng.randrange(2)}
    return fields | _some(rng, zero_threshold=1e-9, exemplars=[_exemplar(rng), _exemplar(rng)])


def scrambled_body(rng, families, odds=0.3):
    """Encode families. With these ``odds``, fields are reordered, split, unpacked, or followed by unknown ones."""
    return b"".join(length_delimited(b"", b"".join(_fields(rng, "MetricFamily", one, odds))) for one in families)


def _fields(rng, kind, fields, odds):
    message = MESSAGES[kind]
    for name in rng.sample(list(fields), len(fields)) if rng.random() < odds else fields:
        field, value = message.DESCRIPTOR.fields_by_name[name], fields[name]
        is_repeated = isinstance(value, list)
        if field.message_type:
            tag = encode_varint(field.number << 3 | 2)
            for item in value if is_repeated else [value]:
                inner = list(_fields(rng, field.message_type.name, item, odds))
                parts = [inner[:1], inner[1:]] if not is_repeated and rng.random() < odds else [inner]
                yield from (length_delimited(tag, b"".join(part)) for part in parts)
                if rng.random() < odds:
                    yield UNKNOWN_FIELD
        elif is_repeated and rng.random() < odds:
            tag = encode_varint(field.number << 3 | (field.type == field.TYPE_DOUBLE))
            yield from (tag + message(**{name: [item]}).SerializeToString()[2:] for item in value)
        else:
            yield message(**{name: value}).SerializeToString()
