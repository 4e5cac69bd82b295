"""The columnar decoders of scrapes agree with plain models. ``SEXTANT_LONG=1`` tries a hundred times as many inputs."""

import io
import math
import os
import random
from dataclasses import replace
from itertools import accumulate, pairwise

import pytest
from google.protobuf.message import DecodeError
from google.protobuf.proto import parse_length_prefixed
from google.protobuf.unknown_fields import UnknownFieldSet

from sextant._shared.promlib.model.batch import Exemplar
from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS, CounterResetHint, Histogram
from sextant._shared.promlib.model.labels import labels_of
from sextant._shared.promlib.textparse.classic import Grouping
from sextant._shared.promlib.textparse.columns import ExpositionError, read
from sextant._shared.promlib.textparse.dialects import OPENMETRICS
from sextant._shared.promlib.textparse.exemplars import exemplars_apart, parse_exemplars, read_exemplars
from sextant._shared.promlib.textparse.label_floats import format_float
from sextant._shared.promlib.textparse.protobuf import MESSAGES, ProtobufReader
from sextant._shared.promlib.textparse.text import TextReader
from tests.support.expositions import CONTENTS, random_family, scrambled_body

pytestmark = pytest.mark.slow
SEEDS = range(800 if os.environ.get("SEXTANT_LONG") else 8)


def require(condition):
    if not condition:
        raise ExpositionError("invalid")


def milliseconds(time):
    return time.seconds * 1000 + time.nanos // 10**6 if abs(time.seconds) <= 9e15 else 0


def exemplar(source):
    labels = labels_of((pair.name, pair.value) for pair in source.label)
    return Exemplar(labels, source.value, milliseconds(source.timestamp))


def exemplars(*holders):
    return [exemplar(holder.exemplar) for holder in holders if holder.HasField("exemplar")]


def side(spans, counts):
    # Prometheus refuses an offset or length of another wire type, which protobuf's decoder takes for an unknown field.
    require(all(field.field_number > 2 for span in spans for field in UnknownFieldSet(span)))
    require(sum(span.length for span in spans) == len(counts))
    require(not any(count < 0 for count in counts) and all(span.offset >= 0 for span in spans[1:]))
    ends = accumulate(span.offset + span.length for span in spans)
    indexes = [index for span, end in zip(spans, ends, strict=True) for index in range(end - span.length, end)]
    return {index: float(count) for index, count in zip(indexes, counts, strict=True) if count}


def native(source):
    count, zeros = source.sample_count_float, source.zero_count_float
    positive, negative = source.positive_count, source.negative_count
    require(-4 <= source.schema <= 52 and not (count < 0 or zeros < 0))
    if not (count > 0 or zeros > 0 or positive or negative):
        count, zeros = float(source.sample_count), float(source.zero_count)
        positive, negative = list(accumulate(source.positive_delta)), list(accumulate(source.negative_delta))
    sides = side(source.positive_span, positive), side(source.negative_span, negative)
    return Histogram(source.schema, count, source.sample_sum, source.zero_threshold, zeros, *sides)


def custom(buckets, count, total):
    by_bound = {math.inf: count} | {bound: value for bound, value, _ in reversed(buckets)}
    bounds = sorted(by_bound)
    counts = [upper - lower for lower, upper in pairwise([0.0, *map(by_bound.get, bounds)])]
    if any(map(math.isnan, bounds)) or by_bound[math.inf] != count or not all(one >= 0 for one in counts):
        return None
    positive = {index: one for index, one in enumerate(counts) if one}
    return Histogram(CUSTOM_BUCKETS, count, total, positive=positive, negative={}, custom_values=tuple(bounds[:-1]))


def histogram_samples(kind, source, grouping):
    count = float(source.sample_count_float or source.sample_count)
    buckets = [
        (one.upper_bound, float(one.cumulative_count_float or one.cumulative_count), exemplars(one))
        for one in source.bucket
    ]
    is_native = source.positive_span or source.negative_span or source.zero_threshold > 0 or source.zero_count
    whole = native(source) if is_native else grouping.custom_buckets and custom(buckets, count, source.sample_sum)
    if not whole or (grouping.keep_classic and (buckets or not is_native)):
        yield "_count", {}, count, []
        yield "_sum", {}, source.sample_sum, []
        for bound, value, own in [*buckets, (math.inf, count, [])]:
            yield "_bucket", {"le": format_float(bound)}, value, own
            if bound == math.inf:
                break
    if whole:
        own = list(map(exemplar, source.exemplars)) or exemplars(*source.bucket)
        hint = CounterResetHint.GAUGE if kind == 5 else CounterResetHint.UNKNOWN
        yield "", {}, replace(whole, reset_hint=hint), [one for one in own if one.time]


def samples(kind, source, grouping):
    if kind >= 4:
        yield from histogram_samples(kind, source, grouping)
    elif kind == 2:
        yield "_count", {}, float(source.sample_count), []
        yield "_sum", {}, source.sample_sum, []
        for one in source.quantile:
            yield "", {"quantile": format_float(one.quantile)}, one.value, []
    else:
        yield "", {}, source.value, exemplars(source)


def admit(labels):
    return None if ("le", "2.0") in labels else labels_of(labels)


def modelled(body, grouping):
    """Read a body with protobuf's own decoder. Samples are compared as text, in which NaN equals itself."""
    found, stream = {}, io.BytesIO(body)
    while (family := parse_length_prefixed(MESSAGES["MetricFamily"], stream)) is not None:
        for metric in family.metric:
            own = {pair.name: pair.value for pair in metric.label}
            require(family.name and 0 <= family.type < 6 and len(own) == len(metric.label))
            source = getattr(metric, CONTENTS[family.type])
            start = milliseconds(source.created_timestamp) if grouping.start_times and family.type not in (1, 3) else 0
            for suffix, more, value, attached in samples(family.type, source, grouping):
                labels = admit(labels_of(own | more | {"__name__": family.name + suffix}))
                if labels and (labels not in found or metric.timestamp_ms):
                    found[labels] = repr((value, metric.timestamp_ms, start, attached))
    return found


def decoded(body, reader):
    columns = read(reader, body)
    found = {}
    for at, labels in enumerate(columns.series):
        value = columns.histograms.get(at, float(columns.values[at]))
        times = columns.times.get(at, 0), columns.start_times.get(at, 0)
        found[labels] = repr((value, *times, list(columns.exemplars.get(at, ()))))
    assert len(found) == len(columns.values)
    return found


def outcome(function, *arguments):
    try:
        return function(*arguments)
    except ExpositionError:
        return "refused"


def mutated(rng, body, alphabet=range(256)):
    at = rng.randrange(len(body))
    inserted, removed = rng.choice([(1, 1)] * 4 + [(0, 1), (1, 0), (2, 2)])
    return body[:at] + bytes(rng.choices(alphabet, k=inserted)) + body[at + removed :]


@pytest.mark.parametrize("seed", SEEDS)
def test_changing_and_damaged_protobuf_is_read_as_by_protobufs_own_decoder(seed):
    rng = random.Random(seed)
    grouping = Grouping(start_times=bool(seed & 1), custom_buckets=bool(seed & 2), keep_classic=bool(seed & 4))
    reader = ProtobufReader(admit, grouping=grouping)
    for _ in range(8):
        body = scrambled_body(rng, [random_family(rng) for _ in range(3)])
        assert decoded(body, reader) == modelled(body, grouping)
        for _ in range(10):
            damaged = mutated(rng, body)
            found = outcome(decoded, damaged, reader)
            try:
                expected = outcome(modelled, damaged, grouping)
            except DecodeError, ValueError, OverflowError:
                continue  # damage to a field that a scrape does not use may go unnoticed
            assert found == expected, damaged


@pytest.mark.parametrize("seed", SEEDS)
def test_openmetrics_exemplars_are_read_as_they_are_one_by_one(seed):
    def in_bulk(text):
        rest, found = read_exemplars(text)
        return rest, repr({line: one for line, (one,) in found.items()})

    def one_by_one(text):
        rest, texts = exemplars_apart(text)
        found = parse_exemplars(texts, {})
        return rest, repr(found)

    rng = random.Random(seed)
    labels = ["", 'trace_id="ab12"', 'z="1",a=""', 'b="} # {",a1="2",', r'a="\"\\\n"', '"a.b"="é"']
    numbers = ["1", "0.67 1520879607.789", "NaN 12", "-Inf", "-0 1e3", "1 1700000000000000000"]
    lines = ["1\n", "2 3\n", *(f"4 # {{{pairs}}} {tail}\n" for pairs in labels for tail in numbers)]
    for _ in range(100):
        text = "".join(rng.sample(lines, 3)).encode()
        assert in_bulk(text) == one_by_one(text)
        damaged = mutated(rng, text, b' #{}"\\,=\n\t\ra1_.e\xff') + b"\n"
        assert outcome(in_bulk, damaged) == outcome(one_by_one, damaged), damaged


def test_only_new_protobuf_series_are_relabeled_and_ended_ones_leave_the_cache():
    seen = []
    reader = ProtobufReader(lambda labels: seen.append(labels) or labels)
    for first in range(0, 2000, 100):
        metrics = [{"label": [{"name": "n", "value": str(n)}]} for n in range(first, first + 150)]
        assert (
            len(read(reader, scrambled_body(random.Random(0), [{"name": "m", "metric": metrics}], odds=0)).series)
            == 150
        )
    assert len(seen) == 2050
    assert len(reader._same) < 1500


def test_the_bucket_limit_counts_neither_empty_buckets_nor_dropped_series():
    histogram = {"schema": -4, "sample_count": 2, "positive_span": [{"length": 3}], "positive_delta": [1, -1, 1]}
    body = scrambled_body(random.Random(0), [{"name": "h", "type": 4, "metric": [{"histogram": histogram}]}])
    assert read(ProtobufReader(grouping=Grouping(bucket_limit=2)), body).histograms[0].positive == {0: 1, 2: 1}
    assert not read(ProtobufReader(lambda _: None, grouping=Grouping(bucket_limit=1)), body).series
    with pytest.raises(ExpositionError, match="bucket limit exceeded"):
        read(ProtobufReader(grouping=Grouping(bucket_limit=1)), body)


def test_a_histogram_converted_from_text_has_the_times_and_exemplars_of_its_lines():
    body = b"""\
# TYPE h histogram
h_bucket{a="inconsistent",le="1"} 5
h_count{a="inconsistent"} 4
h_bucket{le="+Inf"} 3 20 # {id="untimed"} 7
h_bucket{le="1"} 1 20 # {id="timed"} 0.5 15
h_sum 9 20
h_created 10 20
# EOF
"""
    reader = TextReader(OPENMETRICS, grouping=Grouping(start_times=True, custom_buckets=True))
    columns = read(reader, body)
    assert columns.histograms == {0: Histogram(CUSTOM_BUCKETS, 3, 9, positive={0: 1, 1: 2}, custom_values=(1,))}
    assert (columns.times, columns.start_times) == ({0: 20_000}, {0: 10_000})
    assert columns.exemplars == {0: (Exemplar((("id", "timed"),), 0.5, 15_000),)}
    columns = read(reader, body.replace(b"h_created 10 20\n", b""))
    assert (columns.scraped, columns.kept, len(columns.series)) == (1, 1, 1)


def test_quantile_and_le_are_ordinary_labels_of_other_types():
    body = b"""\
# TYPE c counter
c_total{le="a"} 1
c_created{le="a"} 10
c_total{le="b"} 1
c_created{le="b"} 20
# TYPE h histogram
h_bucket{quantile="a",le="+Inf"} 3
h_bucket{quantile="b",le="+Inf"} 4
# EOF
"""
    columns = read(TextReader(OPENMETRICS, grouping=Grouping(start_times=True, custom_buckets=True)), body)
    counts = {dict(columns.series[at]).get("quantile"): one.count for at, one in columns.histograms.items()}
    assert counts == {"a": 3, "b": 4}
    assert columns.start_times == {0: 10_000, 1: 20_000}
