"""The fast paths for remote write and for explicit timestamps store what the general path stores."""

import random
import struct

import numpy as np
import pytest

from sextant.compat._sample_objects import read_v1
from sextant.foundation.clock import SystemClock
from sextant.metrics.model.samples import STALE, is_absent
from sextant.metrics.model.storage import Sample
from sextant.metrics.remote.compression import pack
from sextant.metrics.remote.write_handler import WriteReceiver
from sextant.metrics.tsdb import Options
from sextant.metrics.tsdb.head import sample_buffer
from sextant.prometheus.model.batch import Batch
from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import labels_of
from sextant.prometheus.prompb import V1
from sextant.wire.http.messages import Headers, Peer, Request

pytestmark = pytest.mark.slow

NOW = 1_700_000_000_000
LOOKS_LIKE_ZERO = struct.unpack("<d", b"abcdef\x12\x07")[0]
"""A value whose last bytes are those that begin a sample without a value."""


def stored(storage) -> dict:
    found = {}
    for group in storage.select([], 0, 2 * NOW):
        for row, labels in enumerate(group.labels):
            for column in np.flatnonzero(~is_absent(group.values[row])):
                found[labels, group.times[column]] = group.values[row, column].tobytes()
            for column, histogram in group.histograms.get(row, {}).items():
                found[labels, group.times[column]] = histogram.count
    return found


def random_entry(chance: random.Random, time: int) -> dict:
    labels = [("__name__", "x"), ("n", str(chance.randrange(12)))]
    sample = {
        "timestamp": time + chance.choice([0, 1, 2, 3, -15]),
        "value": chance.choice([1.5, STALE, LOOKS_LIKE_ZERO]),
    }
    rest = {"samples": [sample]}
    match chance.randrange(60):
        case 0:
            labels = chance.choice([labels[::-1], labels[1:], [*labels, ("z", "")], [*labels, labels[1]]])
        case 1:
            rest = {"samples": [sample, {"timestamp": time + 4, "value": 2}]}
        case 2 | 3:
            rest = {"histograms": [{"timestamp": time, "count_int": 1, "zero_count_int": 1}]}
        case 4:
            rest = {"exemplars": [{"timestamp": time, "value": 1}]}
        case 5:
            sample["timestamp"] = chance.choice([5, -5, 2**42 - 1, 2**50])
        case 6:
            rest, labels = {}, [*labels, ("z", "\x12\x07\x10\u0800\u0080a")]  # the label ends as a sample would
        case kind if kind < 20:
            del sample["value"]
    return {"labels": [{"name": name, "value": value} for name, value in labels], **rest}


async def post(receiver: WriteReceiver, body: bytes):
    async def pieces():
        yield pack(body)

    return await receiver(Request("POST", "/api/v1/write", "", Headers({}), Peer("test"), pieces()))


@pytest.mark.parametrize("window", [0, 60_000])
async def test_remote_write_stores_the_same_from_columns_and_from_objects(
    open_storage, tmp_path, monkeypatch, window
) -> None:
    monkeypatch.setattr(sample_buffer, "FULL_RUN", 64)
    chance, options = random.Random(window), Options(retention_time=0, out_of_order_window=window)
    async with open_storage(options) as fast, open_storage(options, directory=tmp_path / "general") as general:
        receivers = [WriteReceiver(storage, SystemClock()) for storage in (fast, general)]
        for step in range(120):
            entries = [random_entry(chance, NOW + step * 10) for _ in range(chance.randrange(14))]
            body = V1["WriteRequest"](timeseries=entries, metadata=[{"metric_family_name": "x"}]).SerializeToString()
            replies = await post(receivers[0], body), receivers[1].store(read_v1(body), tells_counts=False)
            assert sorted(replies[0].body.splitlines()) == sorted(replies[1].body.splitlines())
            if step == 60:
                await fast.write_blocks()
                await general.write_blocks()
        assert stored(fast) == stored(general)
        assert fast.exemplars.all() == general.exemplars.all() != []
        assert fast.metadata().keys() == {"x"}


async def test_scrapes_with_changing_timestamps_store_what_single_samples_do(open_storage, tmp_path) -> None:
    chance, options = random.Random(1), Options(retention_time=0)
    layout = tuple(labels_of({"__name__": "x", "n": str(number)}) for number in range(8))
    async with open_storage(options) as scraped, open_storage(options, directory=tmp_path / "single") as single:
        target, stamped = scraped.target(()), [1, 2]
        for time in range(NOW, NOW + 1000, 10):
            if chance.random() < 0.2:
                stamped = chance.sample(range(8), chance.randrange(9))
            times = {place: time - chance.choice([1, 1, 11, 35]) for place in stamped}
            values, histograms = np.array(chance.choices([1.0, 2.0], k=8)), {chance.randrange(8): Histogram()}
            target.write(Batch(time, layout, values, histograms=histograms, times=times))
            for place, labels in enumerate(layout):
                single.append([Sample(labels, times.get(place, time), histograms.get(place, float(values[place])))])
        expected = stored(single)
        assert scraped.stats().refused == single.stats().refused
        assert stored(scraped) == expected
    async with open_storage(options) as replayed:
        assert stored(replayed) == expected
