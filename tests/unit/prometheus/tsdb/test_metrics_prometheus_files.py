"""Prometheus' files: read as it wrote them, and written so that they are read again."""

import asyncio
import dataclasses
import json
import logging
import struct
import tracemalloc

import numpy as np
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.formats.crc32c import checksum
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.histogram import CounterResetHint, Histogram
from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.prometheus.model.samples import STALE
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.tsdb import storage as storage_module
from sextant._systems.prometheus.tsdb.core.options import HOUR, Options
from sextant._systems.prometheus.tsdb.disk.blocks import Blocks
from sextant._systems.prometheus.tsdb.disk.meta import BlockMeta, encode_meta
from sextant._systems.prometheus.tsdb.disk.ulids import new_ulid
from sextant._systems.prometheus.tsdb.head.head import Head
from sextant._systems.prometheus.tsdb.prometheus import importer, walrecords
from sextant._systems.prometheus.tsdb.prometheus.blockfiles import read_block
from sextant._systems.prometheus.tsdb.prometheus.blockwriter import write_prometheus_block
from sextant._systems.prometheus.tsdb.prometheus.decoding import encode_uvarint, encode_varint
from sextant._systems.prometheus.tsdb.prometheus.headchunks import read_head_chunks
from sextant._systems.prometheus.tsdb.prometheus.indexfile import IndexReader
from sextant._systems.prometheus.tsdb.prometheus.migration import ASIDE, read_heads
from sextant._systems.prometheus.tsdb.prometheus.parallel_bitstreams import PADDING
from sextant._systems.prometheus.tsdb.prometheus.xor_reader import decode_xor, decode_xor2
from sextant._systems.prometheus.tsdb.prometheus.xor_writer import encode_xor
from sextant._systems.prometheus.tsdb.readonly import ReadOnlyStorage
from tests.support.bitstream import BitReader, BitWriter
from tests.support.plain_selection import answer
from tests.support.waits import until

from .samples import START, layout, named, samples


def padded(data):
    return np.frombuffer(bytes(data) + bytes(PADDING), np.uint8)


def test_chunks_of_floats_are_exact():
    rng = np.random.default_rng(7)
    counts = rng.integers(1, 121, 200)
    total = int(counts.sum())
    times = np.cumsum(rng.choice([1, 15_000, 15_003, 90_000, 1 << 40], total, p=[0.1, 0.6, 0.2, 0.05, 0.05]))
    values = np.where(rng.random(total) < 0.5, 1.0, rng.normal(0, 1e6, total))
    values[rng.random(total) < 0.05] = STALE
    values[rng.random(total) < 0.05] = -0.0
    data, ends = encode_xor(times, values, counts)
    found_times, found = decode_xor(padded(data), np.append(0, ends[:-1]), counts)
    assert (found_times == times).all()
    assert (found.view(np.uint64) == values.view(np.uint64)).all()


def test_chunks_of_the_second_form():
    """A sample of each kind, put together by the published tables; start times are known from the first one on."""
    bits = BitWriter()

    def number(data):
        for byte in data:
            bits.put(byte, 8)

    number(encode_varint(START))
    bits.float(1.0)
    number(encode_varint(500))
    number(encode_uvarint(1000))
    bits.put(0, 1)  # the same value
    bits.signed(1000)
    kinds = (
        [(0, 1)],  # as far apart as before, the same value
        [(0b11111, 5)],  # stale
        [(0b10, 2), (1, 1), (1, 5), (11, 6), (0x7FF, 11)],  # from 1 to 2: 11 bits behind the first
        [(0b110, 3), (-7, 13), (0b10, 2), (0x7FF, 11)],  # 7 ms earlier, back to 1 by the same bits
        [(0b1110, 4), (5000, 20), (0b111, 3)],
        [(0b11110, 5), (1 << 40, 64), (0b110, 3), (0, 5), (0, 6), (1 << 63, 64)],  # the sign
    )
    for fields in kinds:
        for value, size in fields:
            bits.put(value, size)
        bits.signed(0)
    data = padded(bytes((0x81,)) + bits.bytes())
    times, values = decode_xor2(data, np.array([0]), np.array([8]))
    assert np.diff(times).tolist() == [1000, 1000, 1000, 1000, 993, 5993, 5993 + (1 << 40)]
    assert times[0] == START
    assert np.array_equal(values.view(np.uint64), np.array([1, 1, 1, STALE, 2, 1, STALE, -1.0]).view(np.uint64))


def test_numbers_of_any_size():
    numbers = [0, 1, -1, 4, 5, -3, -4, 32, 33, 256, 257, 2048, 2049, 131072, 131073, 1 << 24, 1 << 55, (1 << 55) + 1]
    numbers += [(1 << 63) - 1, -(1 << 63)]
    writer = BitWriter()
    for number in numbers:
        writer.signed(number)
        writer.unsigned(abs(number))
    reader = BitReader(writer.bytes())
    for number in numbers:
        assert (reader.signed(), reader.unsigned()) == (number, abs(number))


def fill(storage):
    """Store floats, gaps, stale markers and native histograms."""
    series = layout(*map(str, range(40)))
    target = storage.target(())
    for number in range(300):
        present = series if number % 50 else series[1:]
        target.write(Batch(START + number * 15_000, present, np.arange(len(present)) * 1.1 + number // 3))
    mixed = (labels_of({"__name__": "sizes", "path": "/"}), labels_of({"__name__": "bounds"}))
    other = storage.target((("job", "other"),))
    for number in range(200):
        count = float(number % 150 + 1)
        exponential = Histogram(
            2, count, count / 7, 0.25, 1.0, {-4: count, 9: 1.0}, {3: 2.0}, (), CounterResetHint.UNKNOWN
        )
        custom = Histogram(
            -53, count, 3.5, 0.0, 0.0, {0: count, 2: 1.0}, {}, (0.005, 2.5, 1e9), CounterResetHint.UNKNOWN
        )
        histograms = {} if number == 77 else {0: exponential, 1: custom}
        other.write(Batch(START + number * 15_000, mixed, np.array([STALE, STALE]), histograms=histograms))


def plain(found):
    """Leave out what is known of resets: a chunk says that by itself."""
    return {
        labels: [
            (
                time,
                dataclasses.replace(value, reset_hint=CounterResetHint.UNKNOWN)
                if isinstance(value, Histogram)
                else value,
            )
            for time, value in values
        ]
        for labels, values in found.items()
    }


class Heads:
    """Samples that were read, as something to ask."""

    def __init__(self, heads):
        self.heads = list(heads)

    def select(self, matchers, start, end):
        return answer(self.heads, matchers, start, end)


@pytest.mark.slow
async def test_a_block_is_written_and_taken_over(open_storage, tmp_path):
    async with open_storage() as storage:
        fill(storage)
        before = plain(samples(storage))
        data = tmp_path / "prometheus"
        directory = data / new_ulid(START)
        meta = write_prometheus_block(directory, storage.sources(0, 1 << 60), START, START + 4 * HOUR)
        assert meta.stats.samples == sum(map(len, before.values()))
    damages = []
    assert plain(samples(Heads(read_block(directory, damages.append)))) == before
    assert not damages
    async with open_storage(directory=data) as storage:
        assert plain(samples(storage)) == before
        assert (data / ASIDE / directory.name / "index").exists()
        assert not directory.exists()
    async with open_storage(directory=data) as storage:
        assert plain(samples(storage)) == before


def fragments(record, room):
    """Yield a record of a log with the head of each of its fragments."""
    first = True
    while first or record:
        piece, record = record[: room - 7], record[room - 7 :]
        kind = (1 if first else 4) if not record else (2 if first else 3)
        yield bytes((kind,)) + len(piece).to_bytes(2, "big") + checksum(piece).to_bytes(4, "big") + piece
        first, room = False, 32 << 10


def text(value):
    return encode_uvarint(len(value)) + value.encode()


def write_wal(directory, *records):
    directory.mkdir(parents=True)
    data = bytearray()
    for record in records:
        for fragment in fragments(record, (32 << 10) - len(data) % (32 << 10)):
            data += fragment
    (directory / "00000000").write_bytes(data)


@pytest.mark.slow
async def test_a_log_is_taken_over(open_storage, tmp_path):
    series = layout("a", "b")
    labels = [
        number.to_bytes(8, "big") + bytes((3,)) + b"".join(text(name) + text(value) for name, value in one)
        for number, one in enumerate(series, 7)
    ]
    base = (7).to_bytes(8, "big") + START.to_bytes(8, "big")
    many = b"".join(
        encode_varint(ref) + encode_varint(time * 1000) + struct.pack(">d", time / 3)
        for time in range(5000)
        for ref in (0, 1)
    )
    custom = encode_varint(0) + encode_varint(9_000_000) + bytes((0,)) + encode_varint(-53) + struct.pack(">d", 0)
    custom += encode_uvarint(0) + encode_uvarint(5) + struct.pack(">d", 2.5)
    custom += bytes((1,)) + encode_varint(0) + encode_uvarint(2) + bytes((0, 2)) + encode_varint(2) + encode_varint(1)
    custom += bytes((0, 1)) + struct.pack(">d", 0.5)
    stone = (8).to_bytes(8, "big") + encode_varint(START) + encode_varint(START + 2000)
    exemplar = (
        base + encode_varint(0) + encode_varint(5) + struct.pack(">d", 0.5) + bytes((1,)) + text("id") + text("x")
    )
    records = [b"\x01" + b"".join(labels), b"\x02" + base + many, b"\x09" + base + custom, b"\x03" + stone]
    write_wal(tmp_path / "data" / "wal", *records, b"\x04" + exemplar)
    async with open_storage() as storage:
        found = samples(storage)
        assert found[series[0]][:5000] == [(START + time * 1000, time / 3) for time in range(5000)]
        expected = Histogram(-53, 5.0, 2.5, 0.0, 0.0, {0: 2.0, 1: 3.0}, {}, (0.5,))
        assert found[series[0]][5000] == (START + 9_000_000, expected)
        assert [time for time, _ in found[series[1]]] == [START + time * 1000 for time in range(3, 5000)]
        assert storage.select_exemplars([named("requests_total")], 0, 1 << 60)[0][1][0].labels == (("id", "x"),)
        assert not storage.damages
        storage.append([Sample(series[0], START + 9_100_000, 1.0)])
        assert samples(storage)[series[0]][-1] == (START + 9_100_000, 1.0)
    assert not (tmp_path / "data" / "wal").exists()


async def test_a_block_that_cannot_be_read_is_named_and_kept(open_storage, tmp_path, caplog):
    block = tmp_path / "data" / new_ulid(START)
    (block / "chunks").mkdir(parents=True)
    (block / "index").write_bytes(b"no index at all" * 9)
    (block / "meta.json").write_bytes(encode_meta(BlockMeta(block.name, START, START + 1)))
    async with open_storage() as storage:
        assert samples(storage) == {}
        assert "is not an index of Prometheus" in str(storage.damages)
    assert f"keep {tmp_path / 'data' / ASIDE}" in caplog.text
    assert (tmp_path / "data" / ASIDE / block.name / "index").exists()


def series_record(numbered):
    return b"\x01" + b"".join(
        number.to_bytes(8, "big") + bytes((len(labels),)) + b"".join(text(name) + text(value) for name, value in labels)
        for number, labels in numbered.items()
    )


def samples_record(numbers, seconds):
    rows = (
        encode_varint(number) + encode_varint(second * 1000) + struct.pack(">d", second)
        for second in seconds
        for number in numbers
    )
    return b"\x02" + bytes(8) + START.to_bytes(8, "big") + b"".join(rows)


def tombstone_record(number, start, end):
    return b"\x03" + number.to_bytes(8, "big") + encode_varint(start) + encode_varint(end)


def seconds_of(storage):
    return {labels: [(time - START) // 1000 for time, _ in found] for labels, found in samples(storage).items()}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("hint", "checkpoint", "first"), [("", 0, 6), ("from-out-of-order", 0, 0), ("from-stale-series", 4, 4), ("", 8, 8)]
)
async def test_deleted_samples_that_are_still_in_the_log_stay_deleted(open_storage, tmp_path, hint, checkpoint, first):
    kept, deleted, late = layout("kept", "deleted", "late")
    data = tmp_path / "prometheus"
    block = data / new_ulid(START)
    async with open_storage() as storage:
        storage.append([Sample(kept, START + second * 1000, second) for second in range(10)])
        write_prometheus_block(block, storage.sources(0, 1 << 60), START, START + 10_000)
    meta = json.loads((block / "meta.json").read_text()) | {"maxTime": START + 6000}
    meta["compaction"]["hints"] = [hint] if hint else None
    (block / "meta.json").write_text(json.dumps(meta))
    min_valid_time = [b"\x0e" + (START + checkpoint * 1000).to_bytes(8, "big")] if checkpoint else []
    series = series_record({1: kept, 2: deleted, 3: late})
    write_wal(data / "wal", *min_valid_time, series, samples_record([1, 2], range(10)))
    write_wal(data / "wbl", samples_record([3], [1]))
    expected = {kept: list(range(10)), deleted: list(range(first, 10)), late: [1]}
    assert seconds_of(ReadOnlyStorage(data)) == expected
    async with open_storage(directory=data) as storage:
        assert seconds_of(storage) == expected
        assert not storage.damages


async def test_a_series_that_returns_after_its_eviction_keeps_its_new_samples(open_storage, tmp_path):
    (labels,) = layout("a")
    evicted = tombstone_record(1, -(1 << 63), (1 << 63) - 1)
    records = [series_record({1: labels}), samples_record([1], [0]), evicted]
    write_wal(tmp_path / "data/wal", *records, series_record({2: labels}), samples_record([2], [5]))
    async with open_storage() as storage:
        assert seconds_of(storage) == {labels: [5]}
        assert not storage.damages


@pytest.fixture
def long_log(tmp_path, monkeypatch):
    """A WAL that is imported in ten parts and ends with a tombstone for its first samples."""
    monkeypatch.setattr(walrecords, "PART_SAMPLES", 99)
    monkeypatch.setattr(walrecords, "MAX_WAITING_BYTES", 0)
    monkeypatch.setattr(importer, "FAN_IN", 4)
    first, second = layout("a", "b")
    records = [samples_record([1, 2], range(start, start + 50)) for start in range(0, 500, 50)]
    deletion = tombstone_record(2, START, START + 119_000)
    write_wal(tmp_path / "data/wal", series_record({1: first, 2: second}), *records, deletion)
    return {first: list(range(500)), second: list(range(120, 500))}


async def test_a_log_is_imported_in_parts_that_obey_later_tombstones(open_storage, long_log):
    async with open_storage() as storage:
        assert seconds_of(storage) == long_log
        assert sorted(meta.compaction.level for meta in storage.blocks()) == [0, 0, 1, 1]
        assert storage.replay_progress == (1, 1)


@pytest.mark.slow
async def test_the_memory_of_an_import_does_not_follow_the_length_of_the_log(open_storage, tmp_path, monkeypatch):
    monkeypatch.setattr(walrecords, "PART_SAMPLES", 10_000)
    monkeypatch.setattr(walrecords, "MAX_WAITING_BYTES", 32 << 10)
    series, peaks = dict(enumerate(layout(*map(str, range(100))), 1)), []
    record = samples_record(series, range(20))
    for count in (10, 60):
        directory = tmp_path / str(count)
        records = (record[:9] + (START + at * 20_000).to_bytes(8, "big") + record[17:] for at in range(count))
        write_wal(directory / "wal", series_record(series), *records)
        tracemalloc.start()
        try:
            async with open_storage(directory=directory) as storage:
                peaks.append(tracemalloc.get_traced_memory()[1])
                assert sum(meta.stats.samples for meta in storage.blocks()) == count * 2000
        finally:
            tracemalloc.stop()

    assert peaks[1] < 1.5 * peaks[0]


@pytest.mark.slow
async def test_an_import_that_was_killed_is_repeated_without_duplicates(open_storage, tmp_path, long_log):
    async with open_storage():
        pass
    (tmp_path / "data" / ASIDE / "wal").rename(tmp_path / "data/wal")
    async with open_storage() as storage:
        assert seconds_of(storage) == long_log


async def test_an_import_is_logged_with_a_warning_about_a_thanos_sidecar(open_storage, tmp_path, caplog):
    caplog.set_level(logging.INFO)
    write_wal(tmp_path / "data/wal", series_record({1: layout("a")[0]}), samples_record([1], range(5)))
    (tmp_path / "data/thanos.shipper.json").write_text('{"version": 1, "uploaded": []}')
    for _ in range(2):  # the second start has nothing to import
        async with open_storage():
            pass
    for words in ("converting Prometheus' data", "Thanos sidecar", "is converted"):
        assert caplog.text.count(words) == 1


@pytest.mark.slow
async def test_the_storage_is_not_ready_until_the_import_is_complete(tmp_path, long_log, monkeypatch, caplog):
    monkeypatch.setattr(storage_module, "START_SECONDS", 0.01)
    monkeypatch.setattr(storage_module, "MAINTENANCE_SECONDS", 0.01)
    caplog.set_level(logging.INFO)
    obstacle = tmp_path / "data" / ASIDE
    obstacle.touch()
    storage = storage_module.Storage(tmp_path / "data")
    async with StandaloneHost("metrics", SystemClock()) as host:
        starting = asyncio.create_task(storage.start(host))
        try:
            await until(lambda: any("not ready yet" in text and ASIDE in text for text in caplog.messages))
            assert not starting.done()
            obstacle.unlink()
            await starting
            assert seconds_of(storage) == long_log
        finally:
            await storage.stop()


def write_block(data, series, *, created=START, parents=()):
    """Write a block in which each of ``series`` has a sample at the seconds 0 and 1."""
    head = Head()
    refs, _ = head.index.resolve(series)
    head.add_loose(refs.repeat(2), np.tile([START, START + 1000], len(refs)), np.ones(2 * len(refs)), {})
    block = data / new_ulid(created)
    write_prometheus_block(block, [head], START, START + HOUR)
    meta = json.loads((block / "meta.json").read_text())
    meta["compaction"]["parents"] = [{"ulid": parent.name} for parent in parents]
    (block / "meta.json").write_text(json.dumps(meta))
    return block


async def test_a_stray_file_among_the_chunks_is_ignored(open_storage, tmp_path):
    (labels,) = layout("a")
    (write_block(tmp_path / "data", [labels]) / "chunks/.DS_Store").write_bytes(b"Bud1" * 50)
    async with open_storage() as storage:
        assert (seconds_of(storage), storage.damages) == ({labels: [0, 1]}, [])


@pytest.mark.parametrize("is_readable", [True, False])
async def test_a_compacted_block_replaces_its_parent(open_storage, tmp_path, is_readable):
    kept, deleted = layout("kept", "deleted")
    parent = write_block(tmp_path / "data", [kept, deleted])
    child = write_block(tmp_path / "data", [kept], created=START + 1, parents=[parent])
    if not is_readable:
        (child / "index").write_bytes(b"")
    async with open_storage() as storage:
        assert set(seconds_of(storage)) == ({kept} if is_readable else {kept, deleted})
    assert (tmp_path / "data" / ASIDE / parent.name).exists()


@pytest.mark.parametrize("is_readable", [True, False])
def test_a_reader_lists_a_replaced_block_but_does_not_query_it(tmp_path, is_readable):
    kept, deleted = layout("kept", "deleted")
    parent = write_block(tmp_path, [kept, deleted])
    child = write_block(tmp_path, [kept], created=START + 1, parents=[parent])
    if not is_readable:
        (child / "index").write_bytes(b"")
    storage = ReadOnlyStorage(tmp_path)
    assert set(seconds_of(storage)) == ({kept} if is_readable else {kept, deleted})
    assert len(storage.metas) == 2


async def test_a_block_without_an_index_is_named(open_storage, tmp_path):
    block = write_block(tmp_path / "data", layout("a"))
    (block / "index").unlink()
    async with open_storage() as storage:
        assert block.name in str(storage.damages)


@pytest.mark.slow
def test_no_damaged_byte_of_a_block_changes_its_samples_unnoticed(tmp_path):
    series = layout("a", "b", "c")
    block = write_block(tmp_path, series)
    refs = [ref for ref, _, _ in IndexReader(block / "index").scan()]
    stone = encode_uvarint(refs[0]) + encode_varint(START) + encode_varint(START)
    (block / "tombstones").write_bytes(b"\x01\x30\xba\x30\x01" + stone + checksum(stone).to_bytes(4, "big"))

    def read():
        damages = []
        return seconds_of(Heads(read_heads(block, damages.append))), damages

    expected = {series[0]: [1], series[1]: [0, 1], series[2]: [0, 1]}
    assert read() == (expected, [])
    for name, end in (("tombstones", None), ("index", refs[2] * 16)):
        intact = (block / name).read_bytes()
        for at in range(len(intact[:end])):
            for damaged in (intact[:at], intact[:at] + bytes((intact[at] ^ 1,)) + intact[at + 1 :]):
                (block / name).write_bytes(damaged)
                found, damages = read()
                assert found.items() <= expected.items()
                assert damages or found == expected
        (block / name).write_bytes(intact)
    (block / "index").write_bytes(intact[: refs[1] * 16] + b"\x7f" + intact[refs[1] * 16 + 1 :])
    assert set(read()[0]) == {series[0], series[2]}


def test_a_damaged_head_chunk_is_left_out(tmp_path):
    chunks = [series.to_bytes(8, "big") + bytes(16) + b"\x01\x04data" for series in (1, 2, 3)]
    first, second, third = (chunk + checksum(chunk).to_bytes(4, "big") for chunk in chunks)
    header = b"\x01\x30\xbc\x91\x01" + bytes(3)
    (tmp_path / "000001").write_bytes(header + first + second.replace(b"data", b"date") + third + bytes(64))
    damages = []
    assert [series for series, _, _ in read_head_chunks(tmp_path, damages.append)] == [1, 3]
    assert len(damages) == 1


def test_a_block_is_not_imported_while_it_is_being_copied(tmp_path):
    damages = []
    blocks = Blocks(tmp_path / "blocks", Options(), damages.append)
    blocks.open()
    backfill = importer.Importer(tmp_path, blocks, damages.append, lambda: START).run_backfill
    chunks = write_block(tmp_path, layout("a")) / "chunks/000001"
    whole = chunks.read_bytes()
    for size in (0, 10, len(whole)):
        chunks.write_bytes(whole[:size])
        backfill()
        assert chunks.exists()
    backfill()
    assert ([block.meta.stats.samples for block in blocks.all], damages) == ([2], [])


async def test_a_snapshot_whose_conversion_was_killed_is_removed_at_the_next_start(open_storage, tmp_path, monkeypatch):
    monkeypatch.setattr(storage_module, "convert_snapshot", lambda *_: None)
    async with open_storage() as storage:
        await storage.snapshot(as_prometheus=True)
        finished = await storage.snapshot()
    async with open_storage():
        assert [path.name for path in (tmp_path / "data/snapshots").iterdir()] == [finished]
