"""Remote write's decoder and encoder agree with the protobuf library. SEXTANT_FUZZ_SEEDS lengthens the long run."""

import contextlib
import math
import os
import random
import re
import struct
from dataclasses import replace
from itertools import accumulate

import pytest
from google.protobuf.message import DecodeError

from sextant._shared.promlib.columns.columns import unpack_exemplar
from sextant._shared.promlib.columns.keys import decode_key, encode_key
from sextant._shared.promlib.model.batch import Exemplar
from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS, CounterResetHint, Histogram
from sextant._shared.promlib.model.labels import labels_of
from sextant._shared.promlib.prompb import V1, V2
from sextant._systems.prometheus.model.keyed import KeyedSamples
from sextant._systems.prometheus.model.samples import STALE
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.remote.compression import unpack
from sextant._systems.prometheus.remote.requests.decoding import decode_request
from sextant._systems.prometheus.remote.write_batches import Part, request_body
from sextant._systems.prometheus.tsdb.core.histogram_validation import is_valid
from sextant._systems.prometheus.tsdb.disk import pages
from sextant._systems.prometheus.tsdb.prometheus.histograms import decode_histograms, encode_histograms
from sextant._systems.prometheus.tsdb.wal import records

MANY = range(40, int(os.environ.get("SEXTANT_FUZZ_SEEDS", "1000")))
SYMBOLS = ["", "__name__", "A", "a", "ab", "b", "größe", "x" * 130]
NUMBERS = [0.0, -0.0, 1.5, -113.0, 1e300, math.inf, math.nan, STALE]
TIMES = [0, 1, -1, -113, 1_700_000_000_000, 2**63 - 1, -(2**63)]
seeded = pytest.mark.parametrize("seeds", [range(40), pytest.param(MANY, marks=pytest.mark.long)], ids=["few", "many"])
both_versions = pytest.mark.parametrize("is_second", [False, True])


class AmbiguousError(Exception):
    """Both members of a oneof are set, and the library's messages do not tell which came last."""


def random_labels(chance, is_second):
    names = chance.sample(range(2, len(SYMBOLS)), chance.randrange(4)) + [1] * (chance.random() < 0.95)
    if chance.random() < 0.8:
        names.sort(key=SYMBOLS.__getitem__)
    if chance.random() < 0.1:
        names.append(chance.randrange(4))
    pairs = [(name, chance.randrange(chance.random() < 0.7, len(SYMBOLS))) for name in names]
    if is_second:
        return {"labels_refs": [ref for pair in pairs for ref in pair]}
    return {"labels": [{"name": SYMBOLS[name], "value": SYMBOLS[value]} for name, value in pairs]}


def random_histogram(chance):
    is_float, is_custom = chance.random() < 0.4, chance.random() < 0.25
    fields = {"schema": chance.choice([-4, 0, 3, 8, 9, 52]), "zero_threshold": chance.choice([0, 0.25, 1e-9])}
    if is_custom:
        fields = {"schema": CUSTOM_BUCKETS, "custom_values": range(-1, chance.choice([2, 20]))}
    total = zero_count = 0 if is_custom else chance.randrange(3)
    for side in ["positive"] if is_custom else ["positive", "negative"]:
        offsets = chance.choices([0, 1, 3, -2] if is_custom else [0, 1, -4, 300, 10**9], k=chance.randrange(4))
        if offsets and chance.random() < 0.3:
            offsets[0] = -offsets[0]
        spans = fields[f"{side}_spans"] = [{"offset": offset, "length": chance.randrange(7)} for offset in offsets]
        counts = chance.choices([0, 1, 2, 500, 2**40], k=sum(span["length"] for span in spans))
        deltas = [count - before for before, count in zip([0, *counts], counts, strict=False)]
        fields |= {f"{side}_counts": counts} if is_float else {f"{side}_deltas": deltas}
        total += sum(counts)
    kind = "float" if is_float else "int"
    fields |= {f"count_{kind}": total + (chance.random() < 0.1), f"zero_count_{kind}": zero_count}
    return fields | {"sum": chance.choice(NUMBERS), "reset_hint": chance.randrange(5)}


def random_request(chance, is_second):
    def some(make, *times):
        return [make() | {name: chance.choice(TIMES) for name in times} for _ in range(chance.choice([0, 0, 1, 3]))]

    def value():
        return {"value": chance.choice(NUMBERS)}

    times = ["timestamp", "start_timestamp"][: 1 + is_second]
    entries = [
        {
            **random_labels(chance, is_second),
            **({"metadata": {"type": 1, "help_ref": chance.randrange(9)}} if is_second else {}),
            "samples": some(value, *times),
            "histograms": some(lambda: random_histogram(chance), *times),
            "exemplars": some(lambda: value() | random_labels(chance, is_second), "timestamp"),
        }
        for _ in range(chance.randrange(1, 4))
    ]
    if not is_second:
        return V1["WriteRequest"](timeseries=entries).SerializeToString()
    parts = [V2["Request"](symbols=SYMBOLS), V2["Request"](timeseries=entries)]
    return b"".join(part.SerializeToString() for part in chance.sample(parts, 2))


def mutated(chance, body):
    at = chance.randrange(len(body))
    flipped = bytes([body[at] ^ 1 << chance.randrange(8)])
    middle = chance.choice([flipped, flipped, flipped, chance.randbytes(1), b"", chance.randbytes(2)])
    return body[:at] + middle + (body[at + 1 :] if chance.random() < 0.95 else b"")


def expected_buckets(message, side, is_float):
    spans = getattr(message, f"{side}_spans")
    counts = list(getattr(message, f"{side}_counts") if is_float else accumulate(getattr(message, f"{side}_deltas")))
    if sum(span.length for span in spans) != len(counts) or any(count < 0 for count in counts):
        raise ValueError
    indexes, end = [], 0
    for span in spans:
        end += span.offset + span.length
        indexes += range(end - span.length, end)
        if end > 2**31 or end - span.length <= -(2**31):
            raise ValueError
    fine, buckets = {}, {}
    for index, count in zip(indexes, counts, strict=True):
        fine[index] = fine.get(index, 0.0) + count
    for index, count in sorted(fine.items()):
        coarse = -(-index >> max(message.schema - 8, 0))
        buckets[coarse] = buckets.get(coarse, 0.0) + count
    return {index: count for index, count in buckets.items() if count}


def expected_histogram(message):
    if any(message.HasField(f"{name}_int") and message.HasField(f"{name}_float") for name in ("count", "zero_count")):
        raise AmbiguousError
    if struct.pack("d", message.sum) == struct.pack("d", STALE):
        return STALE
    is_float = message.HasField("count_float")
    count = message.count_float if is_float else float(message.count_int)
    zeros = message.zero_count_float if is_float else float(message.zero_count_int)
    sides = [expected_buckets(message, side, is_float) for side in ("positive", "negative")]
    hint = CounterResetHint(message.reset_hint if 0 <= message.reset_hint < 4 else 0)
    bounds = tuple(message.custom_values)
    histogram = Histogram(message.schema, count, message.sum, message.zero_threshold, zeros, *sides, bounds, hint)
    if not is_valid(histogram):
        raise ValueError
    return replace(histogram, schema=min(message.schema, 8))


def expected_pairs(message, symbols):
    """Return the labels of a series or an exemplar, or None if they are unusable."""
    if symbols is None:
        pairs = [(label.name, label.value) for label in message.labels]
    elif len(message.labels_refs) % 2 or any(ref >= len(symbols) for ref in message.labels_refs):
        return None
    else:
        texts = [symbols[ref] for ref in message.labels_refs]
        pairs = list(zip(texts[::2], texts[1::2], strict=True))
    return dict(pairs) if len(dict(pairs)) == len(pairs) else None


def expected(body, is_second):
    """Return the valid samples, and the exemplars without a sample, by way of the protobuf library."""
    request = (V2["Request"] if is_second else V1["WriteRequest"]).FromString(body)
    symbols = list(request.symbols) if is_second else None
    samples, lone = [], {}
    for series in request.timeseries:
        pairs = expected_pairs(series, symbols)
        if not pairs or "" in pairs or not pairs.get("__name__"):
            continue
        if is_second and max(series.metadata.help_ref, series.metadata.unit_ref) >= len(symbols):
            continue
        own = []
        for item in [*series.samples, *series.histograms]:
            try:
                value = item.value if hasattr(item, "value") else expected_histogram(item)
            except ValueError:
                continue
            own.append(Sample(labels_of(pairs), item.timestamp, value, getattr(item, "start_timestamp", 0)))
        found = [(expected_pairs(item, symbols), item) for item in series.exemplars]
        exemplars = [Exemplar(labels_of(its), item.value, item.timestamp) for its, item in found if its is not None]
        if own:
            samples += [*own[:-1], replace(own[-1], exemplars=tuple(exemplars))]
        elif exemplars:
            lone.setdefault(labels_of(pairs), []).extend(exemplars)
    return samples, lone


def decoded(body, is_second):
    received = decode_request(body, is_second=is_second)
    assert all(encode_key(decode_key(key)) == key for key in received.samples.keys)
    lone = {decode_key(key): list(map(unpack_exemplar, own)) for key, own in received.lone_exemplars.items()}
    return received.samples.decoded(), lone


def exactly(samples):
    """Return a form in which NaNs are equal, but differ from the stale marker."""
    return [(repr(one), isinstance(one.value, float) and struct.pack("d", one.value)) for one in samples]


def outcome(read, body, is_second):
    try:
        samples, lone = read(body, is_second)
    except DecodeError as error:
        return "stricter" if re.search("groups|wireType|another version", str(error)) else "malformed"
    return exactly(samples), repr(lone)


@seeded
@both_versions
def test_valid_and_mutated_requests_decode_as_with_protobuf(seeds, is_second):
    for seed in seeds:
        chance = random.Random(seed)
        valid = random_request(chance, is_second)
        for body in [valid, *(mutated(chance, valid) for _ in range(8))]:
            try:
                wanted = outcome(expected, body, is_second)
            except AmbiguousError:
                continue
            found = outcome(decoded, body, is_second)
            assert found == wanted or (found == "stricter" and body != valid), (seed, body.hex())


@seeded
@both_versions
def test_protobuf_reads_what_is_encoded(seeds, is_second):
    for seed in seeds:
        samples, _ = expected(random_request(random.Random(seed), is_second), is_second)
        body = unpack(request_body([Part(0, samples=KeyedSamples.of(samples))], is_second=is_second))
        wanted = []
        for sample in samples:
            is_repeated = sample.exemplars and isinstance(sample.value, float)
            wanted += [replace(sample, exemplars=()), sample] if is_repeated else [sample]
        assert exactly(expected(body, is_second)[0]) == exactly(wanted), seed


@seeded
def test_wal_records_and_pages_keep_histograms_and_exemplars(seeds):
    for seed in seeds:
        batch = decode_request(random_request(random.Random(seed), False), is_second=False).samples
        histograms = repr(dict(batch.histograms))
        record = records.samples_record(batch.times, batch.times, batch.values, batch.histograms)
        assert repr(records.read_histograms(records.decode(record)[-1])) == histograms
        assert repr(pages.decode_histograms(memoryview(pages.encode_histograms(batch.histograms, 1)))) == histograms
        record = records.packed_exemplars_record(batch.encoded_labels(batch.exemplars.places), batch.exemplars.packed)
        exemplars = [(sample.labels, exemplar) for sample in batch.decoded() for exemplar in sample.exemplars]
        assert repr(records.read_exemplars(records.decode(record)[1])) == repr(exemplars)


@seeded
def test_chunks_keep_histograms_and_mutated_ones_raise_only_value_errors(seeds):
    for seed in seeds:
        chance, samples, time = random.Random(seed), [], -5
        for _ in range(chance.randrange(1, 9)):
            time += chance.choice([1, 15_000, 2**40, 2**58])
            sides = [{index: chance.choice([1.0, chance.random()]) for index in chance.sample(range(-3, 4), 3)}, {}]
            chance.shuffle(sides)
            total = chance.choice([0.0, -1.0, 1.0, 1 + 2**-52, chance.uniform(-9, 9)])
            samples.append((time, Histogram(2, chance.random(), total, 0.5, 2.0, *sides, (), CounterResetHint.GAUGE)))
        ((_, _, chunk),) = encode_histograms(samples)
        assert decode_histograms(chunk, has_start_times=False, is_float=True) == samples
        with contextlib.suppress(ValueError):
            decode_histograms(mutated(chance, chunk), has_start_times=seed % 3 == 0, is_float=seed % 2 == 0)
