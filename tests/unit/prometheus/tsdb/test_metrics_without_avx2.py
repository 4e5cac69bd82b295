"""Stored metrics on a processor without AVX2, where importing the pcodec wheel kills the process."""

import subprocess
import sys

import numpy as np
import pytest

from sextant._systems.prometheus.tsdb.disk.pages import encode_times

pytestmark = pytest.mark.slow

PROGRAM = """
import pathlib, platform, sys
import numpy

platform.machine = lambda: "x86_64"
real_open = pathlib.Path.open
pathlib.Path.open = lambda path, *args, **kwargs: real_open(
    pathlib.Path("cpuinfo") if str(path) == "/proc/cpuinfo" else path, *args, **kwargs
)
import sextant._systems.prometheus.tsdb.storage
from sextant._systems.prometheus.tsdb.disk.pages import decode_times, encode_times

times = decode_times(sys.stdin.buffer.read(), 3)
print(times, decode_times(encode_times(times, 8), 3))
"""


def test_pages_from_another_machine_are_read_and_new_ones_written(tmp_path):
    (tmp_path / "cpuinfo").write_text("processor\t: 0\nflags\t\t: fpu sse4_2 popcnt\n")
    (tmp_path / "pcodec.py").write_text("import signal\nsignal.raise_signal(signal.SIGILL)\n")
    page = encode_times(np.array([1, 5, 7]), 8)
    done = subprocess.run([sys.executable, "-c", PROGRAM], cwd=tmp_path, input=page, capture_output=True, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (0, b"[1 5 7] [1 5 7]\n", b"")
