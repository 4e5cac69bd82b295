"""The kubelet, the Docker engine and the Collector read from a CRI log what was written, however it was rotated."""

import gzip
import random
from contextlib import closing
from typing import NamedTuple

import pytest

from sextant._shared.cri.logs import files
from sextant._shared.cri.logs.files import LogReader
from sextant._shared.foundation.clock import SystemClock
from sextant._systems.collector.receivers.pod_logs.streams import Stream
from sextant._systems.containers.docker.streams.logs import LogQuery, read_log
from sextant._systems.kubernetes.node.logs.reader import LogOptions, stream_log, tail_text

STREAMS = {b"stdout": 1, b"stderr": 2}
WORDS = (b"a", b" ", b"\r", b"\xff", "é".encode(), b" P ", b"\0", b"x" * 70)


class Written(NamedTuple):
    second: int
    stream: bytes
    text: bytes
    is_partial: bool

    @property
    def time(self):
        return b"1970-01-01T00:00:%02d.000000000Z" % self.second

    @property
    def line(self):
        return b" ".join((self.time, self.stream, b"P" if self.is_partial else b"F", self.text))

    @property
    def output(self):
        return self.text if self.is_partial else self.text + b"\n"


@pytest.fixture(params=range(25))
def source(request, monkeypatch):
    source = random.Random(request.param)
    monkeypatch.setattr(files, "_READ_BYTES", source.choice([1, 30, 200, 1 << 17]))
    return source


def random_entries(source):
    entries = []
    for second in range(1, source.randrange(2, 30)):
        text = b"".join(source.choices(WORDS, k=source.randrange(4)))
        entries.append(Written(second, source.choice(list(STREAMS)), text, source.random() < 0.3))
    return entries


def append(source, path, entry):
    """Write an entry. Before that, perhaps rotate the log as the kubelet does."""
    if path.exists() and source.random() < 0.25:
        for older in path.parent.glob(f"{path.name}.??"):
            older.with_name(f"{older.name}.gz").write_bytes(gzip.compress(older.read_bytes()))
            older.unlink()
        path.rename(f"{path}.{entry.second:02d}")
    with path.open("ab") as file:
        file.write(entry.line + b"\n")


@pytest.fixture
def entries(source, tmp_path):
    """The entries of ``0.log``, which ends with one that is still being written."""
    entries = random_entries(source)
    for entry in entries:
        append(source, tmp_path / "0.log", entry)
    with (tmp_path / "0.log").open("ab") as file:
        file.write(entries[0].line[: source.randrange(45)])
    return entries


def last(items, count):
    return items if count is None else items[max(0, len(items) - count) :]


async def test_the_kubelet_counts_lines_and_joins_their_parts(source, entries, tmp_path):
    lines = [[]]
    for entry in entries:
        lines[-1].append(entry)
        if not entry.is_partial and entry is not entries[-1]:
            lines.append([])
    for tail in (None, 0, 1, source.randrange(30)):
        since, limit = source.choice([0, source.randrange(30)]), source.choice([None, source.randrange(1, 300)])
        options = LogOptions(timestamps=source.random() < 0.5, tail_lines=tail, since=since, limit_bytes=limit)
        expected = b""
        for line in last(lines, tail):
            recent = [entry for entry in line if entry.second >= since]
            if recent and options.timestamps:
                expected += recent[0].time + b" "
            expected += b"".join(entry.output for entry in recent)
        assert tail_text(tmp_path, 0, options) == expected
        pieces = [piece async for piece in stream_log(tmp_path, 0, options, SystemClock(), bool)]
        assert b"".join(pieces) == expected[:limit]


async def test_docker_counts_entries(source, entries, tmp_path):
    for tail in (None, 0, source.randrange(30)):
        since, until = source.randrange(10), source.randrange(5, 30)
        streams = source.choice([(1,), (2,), (1, 2)])
        in_time = [entry for entry in last(entries, tail) if since <= entry.second <= until]
        expected = [(STREAMS[entry.stream], entry.output) for entry in in_time if STREAMS[entry.stream] in streams]
        batches = read_log(tmp_path / "0.log", LogQuery(streams, tail, since * 10**9, until * 10**9), SystemClock())
        assert [message async for batch in batches for message in batch] == expected


def test_the_collector_joins_the_parts_of_each_stream(source):
    entries = [entry._replace(text=b"<%b>" % entry.text) for entry in random_entries(source)]
    stream = Stream()
    stream.add_cri_lines(entry.line for entry in entries)
    stream.flush(0, is_end=True)
    outputs = [b"".join(entry.output for entry in entries if entry.stream == name) for name in STREAMS]
    expected = [line.decode(errors="replace") for output in outputs for line in output.split(b"\n") if line]
    assert sorted(line for record in stream.records for line in record.body.split("\n")) == sorted(expected)


def test_a_follower_gets_each_entry_once_however_late_it_reads(source, tmp_path):
    entries, found = random_entries(source), []
    with closing(LogReader(tmp_path / "0.log", is_following=True)) as reader:
        for entry in entries:
            append(source, tmp_path / "0.log", entry)
            if source.random() < 0.3:
                found += reader.read()
        found += [line for lines in iter(reader.read, []) for line in lines]
    assert found == [entry.line for entry in entries]


def test_a_follower_repeats_no_rotated_file_when_the_current_one_is_deleted(tmp_path):
    path = tmp_path / "0.log"
    (tmp_path / "0.log.1").write_bytes(b"rotated\n")
    path.write_bytes(b"deleted\n")
    with closing(LogReader(path, is_following=True)) as reader:
        assert list(iter(reader.read, [])) == [[b"rotated"], [b"deleted"]]
        path.unlink()
        path.write_bytes(b"new\n")
        assert list(iter(reader.read, [])) == [[b"new"]]
