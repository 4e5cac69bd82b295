"""The files are what their page says, and those of each version stay readable."""

import re
import shutil
import struct
from pathlib import Path

import numpy as np
import pytest

from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.tsdb.core.errors import CorruptionError
from sextant._systems.prometheus.tsdb.disk import blockwriter, sections
from sextant._systems.prometheus.tsdb.wal import frames
from sextant._systems.prometheus.tsdb.wal.log import WalWriter
from sextant._systems.prometheus.tsdb.wal.records import Kind
from sextant._systems.prometheus.tsdb.wal.replay import replay

from .samples import START, layout, samples

PAGE = Path(__file__).parents[4] / "docs/format/metrics.md"
TYPES = {"u32": "I", "u64": "Q", "i64": "q", "f64": "d"}


def documented(title):
    """Return the offsets, types and names of the table whose last column has this title."""
    table = PAGE.read_text().partition(f"| {title} |\n")[2].partition("\n\n")[0].splitlines()[1:]
    rows = [[cell.strip() for cell in line.strip("|").split("|")] for line in table]
    return [(int(at), kind, (re.findall("`(.+?)`", text) or [text])[0]) for at, kind, text in rows]


@pytest.mark.parametrize(
    ("title", "layout", "size"),
    [
        ("Content of the header", frames.HEADER, 24),
        ("Content of a frame", frames.HEAD, 16),
        ("Content of a block file's header", sections.HEAD, 16),
        ("Content of the tail", sections.TAIL, 16),
    ],
)
def test_heads_are_documented(title, layout, size):
    rows = [(at, TYPES.get(kind, "8s")) for at, kind, _ in documented(title) if at < size]
    assert layout.format == "<" + "".join(form for _, form in rows)
    assert [at for at, _ in rows] == [struct.calcsize("<" + "".join(f for _, f in rows[:n])) for n in range(len(rows))]
    assert layout.size == size


@pytest.mark.parametrize("name", ["panels", "pages", "histograms"])
def test_entries_are_documented(name):
    form = {"panels": blockwriter.PANEL, "pages": blockwriter.PAGE, "histograms": blockwriter.HISTOGRAMS}[name]
    fields = [(form.fields[field][1], field, form.fields[field][0].str) for field in form.names]
    kinds = {"u32": "<u4", "u64": "<u8", "i64": "<i8", "f64": "<f8"}
    rows = documented(f"Content of an entry of `{name}`")
    assert [(at, field, kinds[kind]) for at, kind, field in rows] == fields


def test_records_and_sections_are_documented():
    text = PAGE.read_text()
    assert re.findall(r"^\| (\d), (\w+) \|", text, re.MULTILINE) == [
        (str(kind.value), kind.name.lower()) for kind in Kind
    ]
    version = f"version of its format, which is {frames.VERSION}."
    assert version in text
    assert frames.VERSION == blockwriter.VERSION


def fill(storage):
    """Store the samples that are in ``version_1``."""
    target = storage.target((("job", "web"),))
    series = layout("a", "b", "c")
    for number in range(40):
        count = float(number + 1)
        histogram = Histogram(2, count, count / 4, 0.001, 1.0, {3: count - 1.0} if number else {})
        present = series if number < 30 else series[1:]
        ended = series[:1] if number == 30 else ()
        values = np.arange(len(present)) * 0.5 + number
        target.write(Batch(START + number * 15_000, present, values, ended, {len(present) - 1: histogram}))
        yield number


async def test_files_of_version_1_are_read(open_storage, tmp_path):
    """The directory was written by the first release: half of it is a block, half a log."""
    async with open_storage() as storage:
        assert len(list(fill(storage))) == 40
        expected = samples(storage)
    old = tmp_path / "old"
    shutil.copytree(Path(__file__).parent / "version_1", old)
    async with open_storage(directory=old) as storage:
        found = samples(storage)
        assert not storage.damages
        assert len(storage._compactor.blocks.all) == 1
    for labels, values in expected.items():
        assert [time for time, _ in found[labels]] == [time for time, _ in values]
        assert found[labels][-1] == values[-1]
        assert found[labels][7] == values[7]


def test_files_of_another_version_are_refused_by_name(tmp_path):
    path = tmp_path / "00000001.log"
    WalWriter(path).close()
    data = bytearray(path.read_bytes())
    data[8] = 2
    data[20:24] = frames.crc32(data[:20]).to_bytes(4, "little")
    path.write_bytes(data)
    assert "has version 2 of the format; this program reads 1" in str(replay(path).damages[0])
    assert path.exists()
    block = tmp_path / "series"
    sections.write_sections(block, b"sxtmseri", 2, {}, {})
    with pytest.raises(CorruptionError, match="series has version 2 of the format; this program reads 1"):
        sections.Sections(block, b"sxtmseri", 1)
