"""What every server does besides running its components."""

import subprocess
import sys

import pytest

SERVER = """
import signal
from sextant._cluster.serve import serve
from sextant._shared.foundation import memory

memory.LOOK_SECONDS = 0.05
memory.trim_heap = lambda: signal.raise_signal(signal.SIGTERM)
raise SystemExit(serve([]))
"""


@pytest.mark.slow
def test_any_quiet_server_releases_its_free_memory():
    assert subprocess.run([sys.executable, "-c", SERVER], timeout=60, check=False).returncode == 0
