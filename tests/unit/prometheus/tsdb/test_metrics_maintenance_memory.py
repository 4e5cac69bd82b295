"""Reloads, flushes and compactions take little memory, and leave none behind in the threads that ran them."""

import platform
import subprocess
import sys
import tracemalloc

import numpy as np
import pytest

from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.prometheus.tsdb.core.options import DAY, HOUR, Options
from sextant._systems.prometheus.tsdb.disk.blocks import Blocks
from sextant._systems.prometheus.tsdb.head.head import Head
from sextant._tools.testkit.ports import free_port

pytestmark = pytest.mark.ci

SERIES = 10_000
SERVER = """
import ctypes, signal, sys
from pathlib import Path
from sextant._cluster.serve import serve
from sextant._systems.prometheus.factory import MetricsConfig

async def report(systems):
    await systems["metrics"].storage.write_blocks()
    ctypes.CDLL(None).malloc_stats()
    signal.raise_signal(signal.SIGTERM)

config = MetricsConfig(Path("prometheus.yml"), Path("data"), sys.argv[1], {})
sys.exit(serve([lambda: {"metrics": config}], chores=[report]))
"""


def head_at(time, label_count):
    head, common = Head(), {f"label_{number}": "value" for number in range(label_count - 2)}
    for target in range(10):
        series = [labels_of({**common, "instance": str(target), "n": str(n)}) for n in range(SERIES // 10)]
        head.add_row(head.add_column_block(head.index.resolve(series)[0]), time, np.ones(len(series)), {})
    return head


def peak_bytes(work):
    tracemalloc.start()
    try:
        work()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.fixture
def blocks(tmp_path):
    blocks = Blocks(tmp_path / "blocks", Options(), pytest.fail)
    blocks.open()
    blocks.write_head(head_at(0, 2), 1)  # also imports what NumPy loads lazily
    return blocks


def test_a_flush_takes_few_bytes_for_a_label(blocks):
    head = head_at(2 * HOUR, 20)
    assert peak_bytes(lambda: blocks.write_head(head, 2)) / (SERIES * 20) < 24


@pytest.mark.long
def test_a_compaction_takes_few_bytes_for_a_series_of_each_block(blocks):
    for number in range(1, 12):
        blocks.write_head(head_at(number * 2 * HOUR, 2), number + 1)
    assert peak_bytes(lambda: blocks.compact(13, DAY)) / (SERIES * 12) < 72
    assert [block.meta.stats.samples for block in blocks.all] == [SERIES * 12]


def test_a_reload_makes_no_object_for_each_series():
    head = head_at(0, 2)
    refs, before = head.select(()), sys.getallocatedblocks()
    head.add_row(head.add_column_block(refs), 1, np.full(SERIES, 2.0), {})
    assert sys.getallocatedblocks() - before < SERIES / 10
    assert [part.tolist() for part in head.newest(refs[::-1])] == [[1] * SERIES, [2.0] * SERIES]
    assert [piece.times.tolist() for piece in head.pieces(refs[-1:], 0, 1)] == [[0], [1]]


@pytest.mark.slow
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc has an arena for each thread")
@pytest.mark.parametrize(("variables", "arenas"), [({}, 1), ({"MALLOC_ARENA_MAX": "2"}, 2)])
@pytest.mark.long(but_every=2)
def test_the_threads_of_the_server_share_one_arena(tmp_path, monkeypatch, variables, arenas):
    monkeypatch.delenv("MALLOC_ARENA_MAX", raising=False)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    (tmp_path / "prometheus.yml").write_text("{}")
    command = [sys.executable, "-c", SERVER, f"127.0.0.1:{free_port()}"]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=100, check=True)
    assert ended.stderr.count("Arena ") == arenas, ended.stderr
