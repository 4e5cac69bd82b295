"""Whenever the process is killed: what was stored is there. SEXTANT_EFFORT asks for more rounds."""

import random
import signal
import subprocess
import sys
import time
from pathlib import Path

import numpy as np
import pytest

from sextant._systems.prometheus.tsdb.core.errors import Corruption
from sextant._systems.prometheus.tsdb.wal.log import TORN
from tests.support.effort import scaled

from .ingesting import OPTIONS, SERIES
from .samples import named

pytestmark = pytest.mark.slow

ROUNDS = scaled(4)


def one_life(directory, seconds):
    """Store samples, be killed, and return the times of the scrapes that were stored."""
    program = [sys.executable, str(Path(__file__).with_name("ingesting.py")), str(directory)]
    # without a buffer: communicate() would miss what readline() has read ahead
    with subprocess.Popen(program, bufsize=0, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        first = process.stdout.readline()
        assert first, process.stderr.read().decode()
        time.sleep(seconds)
        process.send_signal(signal.SIGKILL)
        rest, errors = process.communicate()
        assert not errors, errors.decode()
    return [int(line) for line in (first + rest).split(b"\n")[:-1]]


async def test_a_kill_loses_nothing(open_storage, tmp_path):
    rng = random.Random(1)
    written: list[int] = []
    for number in range(ROUNDS):
        written += one_life(tmp_path / "data", rng.uniform(0.0, 0.8))
        if number % 10 and number != ROUNDS - 1:
            continue
        async with open_storage(OPTIONS) as storage:
            (group,) = storage.select(named("killed_total"), 0, 1 << 60)
            assert len(group.labels) == len(SERIES)
            # a scrape may be stored and not told of, never the other way round
            assert set(written) <= set(group.times.tolist())
            assert len(group.times) <= len(written) + number + 1
            offsets = np.array([int(dict(labels)["instance"]) for labels in group.labels])
            assert (group.values == offsets[:, None] + group.times[None, :]).all()
            assert all(isinstance(damage, Corruption) and damage.reason == TORN for damage in storage.damages)
