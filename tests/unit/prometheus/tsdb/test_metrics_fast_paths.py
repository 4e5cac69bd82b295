"""The fast paths for remote write and for explicit timestamps store what the general path stores."""

import random
import struct

import numpy as np
import pytest

from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.prometheus.model.samples import is_absent
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.tsdb import Options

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
