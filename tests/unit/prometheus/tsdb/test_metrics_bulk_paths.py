"""The code that works on many series at once equals plain code that takes one at a time."""

import random
import struct

import numpy as np
import pytest

from sextant._shared.foundation.formats.crc32c import checksum
from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.prometheus.model.label_sets import filtered, replaced
from sextant._systems.prometheus.model.samples import ABSENT, SeriesGroup
from sextant._systems.prometheus.model.sorting import label_order, sorted_series, sorted_steps
from sextant._systems.prometheus.remote import chunk_encoder
from sextant._systems.prometheus.remote.compression import pack
from sextant._systems.prometheus.tsdb.core.merge import MergedSeriesSet, in_order
from sextant._systems.prometheus.tsdb.disk import pages
from sextant._systems.prometheus.tsdb.head.index import UNKNOWN
from sextant._systems.prometheus.tsdb.head.sample_buffer import SampleBuffer
from sextant._systems.prometheus.tsdb.prometheus import repeated_scrapes, walrecords, xor_writer
from sextant._systems.prometheus.tsdb.prometheus.decoding import Decoder, encode_uvarint, encode_varint
from sextant._systems.prometheus.tsdb.prometheus.samplerecords import decode_samples
from sextant._systems.prometheus.tsdb.prometheus.series_refs import SeriesRefs
from sextant._systems.prometheus.tsdb.prometheus.walfiles import read_segment

UNLOGGED_REF = 20


def bits(number, width):
    return f"{number % (1 << width):0{width}b}"


def time_code(times, at):
    if at < 2:
        return "".join(
            bits(byte, 8) for byte in (encode_uvarint(times[1] - times[0]) if at else encode_varint(times[0]))
        )
    change = times[at] - 2 * times[at - 1] + times[at - 2]
    for prefix, width in (("10", 14), ("110", 17), ("1110", 20), ("1111", 64)):
        if change and -(1 << width - 1) < change <= 1 << width - 1:
            return prefix + bits(change, width)
    return "0"


def plain_xor(times, words):
    text, leading, trailing = time_code(times, 0) + bits(words[0], 64), 64, 64
    for at in range(1, len(times)):
        text += time_code(times, at)
        xor = bits(words[at] ^ words[at - 1], 64)
        if "1" not in xor:
            text += "0"
        elif xor.index("1") >= leading and xor[::-1].index("1") >= trailing:
            text += "10" + xor[leading : 64 - trailing]
        else:
            leading, trailing = min(xor.index("1"), 31), xor[::-1].index("1")
            text += "11" + bits(leading, 5) + bits(64 - leading - trailing, 6) + xor[leading : 64 - trailing]
    text += "0" * (-len(text) % 8)
    return int(text, 2).to_bytes(len(text) // 8, "big")


@pytest.mark.parametrize("seed", range(3))
def test_chunks_have_the_bytes_of_a_serial_encoder_wherever_batches_end(seed, monkeypatch):
    monkeypatch.setattr(xor_writer, "_CHUNKS_AT_ONCE", 4)
    monkeypatch.setattr(chunk_encoder, "_BATCH_SERIES", 7)
    rng, groups, expected = np.random.default_rng(seed), [], []
    edges = [(1 << width) + step for width in (13, 16, 19, 40) for step in (-1, 0, 1)]
    for count in (1, 2, 3, 9, 120, 121, 250):
        times = (1 + rng.choice([0] * 12 + edges, count)).cumsum() - rng.integers(1 << 42)
        words = rng.integers(0, 1 << 64, (5, count), np.uint64)
        words = words >> rng.integers(0, 65, words.shape, np.uint64) << rng.integers(0, 40, words.shape, np.uint64)
        words = np.bitwise_xor.accumulate(words, axis=1)
        is_present = rng.random(words.shape) < [[1], [0], [1], [0.9], [0.3]]
        series = [labels_of({"n": f"{count}-{row}"}) for row in range(5)]
        groups.append(SeriesGroup(series, times, np.where(is_present, words.view(np.float64), ABSENT)))
        for labels, row, mask in zip(series, words, is_present, strict=True):
            chunks = []
            for at in range(0, mask.sum(), 120):
                own = times[mask][at : at + 120].tolist()
                data = len(own).to_bytes(2, "big") + plain_xor(own, row[mask][at : at + 120].tolist())
                chunks.append((own[0], own[-1], 1, data))
            expected.append((labels, chunks))
    assert list(chunk_encoder.chunked_series(groups)) == expected


def test_only_series_with_the_same_bits_throughout_share_a_chunk():
    times = np.array([0, 10, 17, 30])
    values = np.array([[0.0] * 4, [0, 0, 1, 0], [-0.0] * 4, [0.0] * 4, [0, 2, 0, 0], [5] * 4, [5] * 4])
    group = SeriesGroup([labels_of({"n": str(row)}) for row in range(len(values))], times, values)
    expected = [[(0, 30, 1, b"\0\4" + plain_xor(times.tolist(), row))] for row in values.view(np.uint64).tolist()]
    assert [chunks for _, chunks in chunk_encoder.chunked_series([group])] == expected


def test_wal_samples_are_decoded_exactly_and_a_cut_one_is_refused():
    rng, records, expected = random.Random(1), [], []
    for count in (3, 0, 200, 1):
        base = rng.getrandbits(40), rng.getrandbits(42) - (1 << 41)
        records.append(struct.pack(">Bqq", 2, *base))
        for _ in range(count):
            ref, time = (rng.choice((-1, 1)) * rng.getrandbits(rng.randrange(62)) for _ in base)
            expected.append((base[0] + ref, base[1] + time, rng.getrandbits(64)))
            records[-1] += encode_varint(ref) + encode_varint(time) + expected[-1][2].to_bytes(8, "big")
    refs, times, values = decode_samples(records)
    assert list(zip(refs.tolist(), times.tolist(), values.view(np.uint64).tolist(), strict=True)) == expected
    for size in range(18, len(records[-1])):
        with pytest.raises(ValueError, match="ends within a sample"):
            decode_samples([records[-1][:size]])


def test_wal_varints_of_every_length_are_decoded_and_a_longer_one_is_refused():
    header = struct.pack(">Bqq", 2, 0, 0)
    for bits in range(64):
        numbers = [-(1 << bits), 0, (1 << bits) - 1]
        refs, times, _ = decode_samples([header + b"".join(2 * encode_varint(one) + bytes(8) for one in numbers)])
        assert refs.tolist() == times.tolist() == numbers
    with pytest.raises(ValueError, match="too many bytes"):
        decode_samples([header + b"\x80" * 10 + bytes(10)])


@pytest.mark.parametrize("size", [0, 127, 128])
def test_labels_are_decoded_at_any_length_and_cut_ones_are_refused(size):
    labels = (("a" * size, "é"), ("b", "c" * size))
    data = b"\2" + b"".join(encode_uvarint(len(text.encode())) + text.encode() for pair in labels for text in pair)
    assert Decoder(memoryview(data)).labels() == labels
    for end in range(len(data)):
        with pytest.raises(IndexError):
            Decoder(data[:end]).labels()


def logged_scrapes(rng):
    """Yield the samples of two targets' records. Some are late, or have other series or times in as many bytes."""
    targets = [[1, 2, 3, 4], [11, 12, 13]]
    for scrape in range(100):
        for refs in targets:
            time, oddity = scrape * 100, rng.randrange(40)
            if oddity == 0:
                refs[-1] = rng.choice([refs[0] + 4, refs[0] + 5, refs[0], UNLOGGED_REF])
            samples = [(ref, time - 250 if oddity == 1 else time) for ref in refs]
            if oddity == 2:
                samples[1] = refs[1], time - 7
            yield [(ref, time, ref + time / 8) for ref, time in samples]


@pytest.mark.parametrize("seed", range(4))
def test_repeated_scrapes_in_a_wal_become_rows_with_the_same_samples(seed, monkeypatch):
    monkeypatch.setattr(repeated_scrapes, "_MIN_RECORD_BYTES", 18)
    monkeypatch.setattr(walrecords, "PART_SAMPLES", 80)
    monkeypatch.setattr(walrecords, "PART_SAMPLES_PER_SERIES", 0)
    monkeypatch.setattr(walrecords, "MAX_WAITING_BYTES", 300)
    records = [b"\1" + b"".join(struct.pack(">Q", ref) + b"\1\1n\2%02d" % ref for ref in range(UNLOGGED_REF))]
    expected, heads = set(), []
    for samples in logged_scrapes(random.Random(seed)):
        first_ref, first_time, _ = samples[0]
        records.append(struct.pack(">Bqq", 2, first_ref, first_time))
        for ref, time, value in samples:
            records[-1] += encode_varint(ref - first_ref) + encode_varint(time - first_time) + struct.pack(">d", value)
        expected.update(sample for sample in samples if sample[0] != UNLOGGED_REF and sample[1] >= 1000)
    replayer = walrecords.WalReplayer(lambda _: None, heads.append)
    replayer.min_valid_time = 1000
    replayer.read(records)
    series = in_order(MergedSeriesSet([replayer.head, *heads]), -1000, 10_000)
    assert [(int(labels[0][1]), *sample) for labels, samples in series for sample in samples] == sorted(expected)
    assert any(head.column_blocks for head in heads)


def test_series_references_that_share_a_slot_or_change_are_translated():
    rng, refs, plain = random.Random(1), SeriesRefs(), {}
    keys = [low + (high << 20) for low in range(12) for high in range(-1, 3)]
    for number in range(100):
        asked = rng.choices(keys, k=30)
        assert refs.get_all(np.array(asked)).tolist() == [plain.get(key, UNKNOWN) for key in asked]
        refs.set(asked[-1], number)
        plain[asked[-1]] = number


def test_a_sample_buffer_gives_exactly_the_wanted_samples():
    rng, buffer, plain = np.random.default_rng(1), SampleBuffer(), {}
    for size in (40, 9, 3, 1, 20):
        refs, times, values = rng.integers(0, 3, size, np.int32), rng.integers(0, 9, size), rng.random(size)
        buffer.add(np.sort(refs), times, values, {})
        plain.update(zip(zip(sorted(refs), times, strict=True), values, strict=True))
        for wanted, start, end in (([0, 1, 2], 0, 9), ([0, 1, 2], 2, 6), ([0, 2, 3], 0, 9), ([0, 1], 0, 9)):
            run = buffer.of(np.array(wanted, np.int32), start, end)
            expected = [(*key, plain[key]) for key in sorted(plain) if key[0] in wanted and start <= key[1] <= end]
            assert list(zip(run.refs, run.times, run.values, strict=True)) == expected


def odd_series(count):
    rng, texts = random.Random(1), ["a", "a\0", "\0", "\0\0a", "a\1", "ab", "é", "\U0001f600"]
    return [labels_of((rng.choice(texts), rng.choice(texts)) for _ in range(rng.randrange(5))) for _ in range(count)]


@pytest.mark.parametrize("limit", [0, 300, 1 << 63])
def test_series_are_sorted_as_their_labels_compare(limit):
    series = odd_series(1500)
    assert sorted_series(series, limit) == sorted(set(series))[: limit or None]
    assert label_order(series) == sorted(range(len(series)), key=series.__getitem__)


def test_no_step_sorts_a_large_share():
    assert max(map(len, sorted_steps(list(map(str, range(20_000)))))) < 5000


def test_labels_are_filtered_and_replaced():
    series, names = odd_series(200), frozenset({"a", "é"})
    for keeps in (True, False):
        found = filtered(series, names, keeps=keeps)
        assert found == [tuple(pair for pair in labels if (pair[0] in names) == keeps) for labels in series]
        assert len(set(map(id, found))) == len(set(found))
    for labels in series:
        assert replaced(labels, names, (("a", "new"),)) == labels_of(dict(labels) | {"a": "new", "é": ""})


def test_compressed_wal_records_are_picked_by_their_type(tmp_path):
    rng = random.Random(1)
    for size in (12, 59, 60, 127, 255, 256, 20_000):
        for record in (b"\1" + rng.randbytes(size), b"\1" + bytes(size) + rng.randbytes(9)):
            packed = pack(record)
            (tmp_path / "0").write_bytes(struct.pack(">BHI", 0x09, len(packed), checksum(packed)) + packed)
            assert list(read_segment(tmp_path / "0", pytest.fail, {1})) == [record]
            assert list(read_segment(tmp_path / "0", pytest.fail, {2})) == []


@pytest.mark.parametrize("digits", [0, 3])
@pytest.mark.parametrize("level", [pages.PROVISIONAL_LEVEL, 4])
def test_a_page_of_many_short_series_is_exact_for_both_decoders(digits, level, monkeypatch):
    values = np.random.default_rng(1).uniform(1, 1e6, (50, 16)).round(digits)
    page = memoryview(pages.encode_values(values, level))
    assert np.array_equal(pages.decode_values(page, 50, 16), values)
    monkeypatch.setattr(pages, "_RUNS_PCODEC", False)
    assert np.array_equal(pages.decode_values(page, 50, 16), values)
