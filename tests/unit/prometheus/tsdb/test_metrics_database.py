"""Samples read in Python without a server."""

from datetime import UTC, datetime, timedelta

import numpy as np
import pytest

from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.database import Database
from sextant._systems.prometheus.tsdb.core.errors import CorruptionError
from sextant._systems.prometheus.tsdb.core.merge import MergedSeriesSet
from sextant._systems.prometheus.tsdb.disk.ulids import new_ulid
from sextant._systems.prometheus.tsdb.prometheus.blockwriter import write_prometheus_block

from .samples import START, layout

TIMES = range(START, START + 600_000, 15_000)


@pytest.fixture
async def directory(open_storage):
    """Half of the samples are in a block, half in the log of a storage that is open."""
    async with open_storage() as storage:
        target = storage.target(())
        for number, time in enumerate(TIMES):
            target.write(Batch(time, layout("a", "b"), np.array([number * 15.0, number * 30.0])))
            if number == 20:
                await storage.write_blocks()
        yield storage.directory


async def test_queries_without_a_server(directory):
    database = Database(directory)
    answer = database.query("sum by (instance) (rate(requests_total[5m]))")
    assert dict(
        zip([labels["instance"] for labels in answer.labels], answer.values[:, 0], strict=True)
    ) == pytest.approx({"a": 1.0, "b": 2.0})
    start = datetime.fromtimestamp(START / 1000, UTC)
    answer = database.query_range("requests_total", start, start + timedelta(minutes=12), "1m")
    assert answer.values.shape == (2, 13)
    assert answer.values[0].tolist() == [60.0 * n for n in range(10)] + [585.0] * 3
    assert answer.times[1] - answer.times[0] == np.timedelta64(60, "s")
    assert "2 series at 13 times" in repr(answer)
    assert database.query('count(requests_total{instance="a"})', start.isoformat()).values.tolist() == [[1.0]]
    assert database.series('{instance="b"}') == [dict(layout("b")[0])]
    assert database.label_values("instance") == ["a", "b"]
    assert not database.damages


async def test_the_files_of_prometheus(open_storage, tmp_path):
    async with open_storage() as storage:
        storage.target(()).write(Batch(START, layout("a"), np.array([5.0])))
        write_prometheus_block(tmp_path / "old" / new_ulid(START), storage.sources(0, 1 << 60), START, START + 1)
    assert Database(tmp_path / "old").query("requests_total").values.tolist() == [[5.0]]
    with pytest.raises(CorruptionError, match="no directory"):
        Database(tmp_path / "none")


@pytest.mark.slow
async def test_a_native_histogram_has_no_float_value(open_storage):
    async with open_storage() as storage:
        batch = Batch(START, layout("a", "b"), np.array([5.0, 0.0]), histograms={1: Histogram(count=3.0)})
        storage.target(()).write(batch)
        await storage.write_blocks()
        answer = Database(storage.directory).query("requests_total[1m]")
    assert answer.histograms[1][0].count == 3
    np.testing.assert_equal(answer.values, [[5.0], [np.nan]])
    pytest.importorskip("pyarrow")
    np.testing.assert_equal(answer.to_arrow()["value"].to_pylist(), [5.0, np.nan])


async def test_pandas(directory):
    pytest.importorskip("pandas")
    frame = Database(directory).query_range("requests_total", START / 1000, START / 1000 + 60, 30).to_pandas()
    assert frame.xs("b", axis=1, level="instance").to_numpy().ravel().tolist() == [0.0, 60.0, 120.0]
    assert str(frame.index[1]) == "2023-11-14 22:13:50+00:00"


async def test_arrow(directory):
    pytest.importorskip("pyarrow")
    table = Database(directory).query_range("requests_total", START / 1000, START / 1000 + 60, 30).to_arrow()
    assert table.column_names == ["time", "__name__", "instance", "job", "value"]
    assert table["instance"].to_pylist() == ["a"] * 3 + ["b"] * 3
    assert table["value"].to_pylist() == [0.0, 30.0, 60.0, 0.0, 60.0, 120.0]
    (row,) = Database(directory).query('count_values("value", vector(7))').to_arrow().to_pylist()
    assert (row["label_value"], row["value"]) == ("7", 1)


async def test_a_repeated_list_of_series_reads_no_labels_and_follows_changes(open_storage, monkeypatch):
    reads = []
    read = MergedSeriesSet.labels
    monkeypatch.setattr(MergedSeriesSet, "labels", lambda *arguments: reads.append(1) or read(*arguments))

    def instances(start, limit=0):
        return [dict(labels)["instance"] for labels in storage.series([], start, TIMES[-1], limit)]

    async with open_storage() as storage:
        storage.target(()).write(Batch(TIMES[0], layout("c", "b"), np.ones(2)))
        assert instances(START, limit=1) == ["b"]
        reads.clear()
        assert instances(START) == ["b", "c"]
        assert not reads
        await storage.write_blocks()
        storage.target(()).write(Batch(TIMES[-1], layout("a", "c"), np.ones(2)))
        assert instances(START) == ["a", "b", "c"]
        assert instances(TIMES[-1]) == ["a", "c"]
