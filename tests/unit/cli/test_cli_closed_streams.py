"""A command whose standard streams are closed finds the null device there, and so do its children."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

PROGRAM = """
import os, sys, types
from sextant._tools.cli import launch

def main():
    assert [stream.buffer.fileno() for stream in (sys.stdin, sys.stdout, sys.stderr)] == [0, 1, 2]
    assert all(map(os.get_inheritable, range(3)))
    assert sys.stdin.read() == ""
    print("out", flush=True)
    print("err", file=sys.stderr, flush=True)
    sys.exit(42)

sys.modules["sextant._tools.cli.main"] = types.SimpleNamespace(main=main)
launch()
"""


@pytest.mark.skipif(sys.platform == "win32", reason="it needs a POSIX shell")
@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-", "<&- >&- 2>&-"])
def test_closed_streams_are_usable(closed):
    command = ["sh", "-c", f'exec "$@" {closed}', "sh", sys.executable, "-c", PROGRAM]
    done = subprocess.run(command, input=b"", capture_output=True, check=False)
    assert done.returncode == 42, done.stderr
