"""The log after the power failed at any moment: what was synced is there, and nothing that was never written.

SEXTANT_EFFORT asks for more failures.
"""

import random

import numpy as np
import pytest

from sextant._shared.foundation.files.atomic import fsync_dir
from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.prometheus.tsdb.core.options import Options
from sextant._systems.prometheus.tsdb.head.exemplars import Exemplars
from sextant._systems.prometheus.tsdb.head.last_timestamps import LastSampleLookup
from sextant._systems.prometheus.tsdb.scrape_appender import ScrapeAppender
from sextant._systems.prometheus.tsdb.wal.replay import replay
from sextant._systems.prometheus.tsdb.writer import Writer
from sextant._tools.testkit.faulty_disk import FaultyDisk
from sextant._tools.testkit.power_loss import PowerLoss, Survival
from tests.support.effort import scaled
from tests.support.plain_selection import answer

pytestmark = pytest.mark.slow

LOSSES = scaled(30)
START = 1_700_000_000_000


def series(generation):
    return tuple(labels_of({"__name__": "lost", "id": f"{number + generation}"}) for number in range(40))


def write(directory, rng):
    """Write scrapes whose series change, and return the trace with how many scrapes were safe at which length of it."""
    safe = [(0, 0)]
    with FaultyDisk(directory) as disk:
        writer = Writer(Options(), Exemplars(0), LastSampleLookup(lambda _since: []))
        writer.begin(directory / "00000001.log")
        fsync_dir(directory)
        target = ScrapeAppender(writer, ())
        layout = series(0)
        for number in range(80):
            if rng.random() < 0.1:
                layout = series(number)
            target.write(
                Batch(START + number, layout, np.array([values_of(labels, START + number) for labels in layout]))
            )
            if rng.random() < 0.2:
                writer.log.sync()
                safe.append((len(disk.trace), number + 1))
    return disk.trace, safe


def values_of(labels, time):
    return float(int(dict(labels)["id"]) * 1000 + time % 997)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.long(but_every=3)
def test_what_was_synced_survives(tmp_path, seed):
    rng = random.Random(seed)
    (tmp_path / "written").mkdir()
    trace, safe = write(tmp_path / "written", rng)
    path = tmp_path / "found.log"
    for _ in range(LOSSES):
        cut = rng.randint(0, len(trace))
        scrapes = max(count for length, count in safe if length <= cut)
        survival = rng.choice([Survival.ANY, Survival.ANY, Survival.NOTHING, Survival.EVERYTHING])
        image = PowerLoss(trace[:cut], rng, survival).image()
        if not image:
            assert scrapes == 0
            continue
        path.write_bytes(image["00000001.log"])
        found = set()
        for group in answer([replay(path).head], (), 0, 1 << 60):
            for row, labels in enumerate(group.labels):
                for time, value in zip(group.times.tolist(), group.values[row].tolist(), strict=True):
                    if value == value:
                        assert value == values_of(labels, time)
                        found.add(time)
        assert {START + number for number in range(scrapes)} <= found
