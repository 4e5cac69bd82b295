"""Threads may decode a type that nothing has decoded before, as the supervisor's do at its start."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

RACE = """
import sys, threading, msgspec

def decode(barrier, kind):
    barrier.wait()
    assert msgspec.convert({"last": {"a": 1}}, kind).last == {"a": 1}

sys.setswitchinterval(1e-5)
for _ in range(100):
    inner = msgspec.defstruct("Inner", [(f"f{n}", list[int] | None, None) for n in range(20)])
    outer = msgspec.defstruct("Outer", [("inner", inner | None, None), ("last", dict[str, int] | None, None)])
    barrier = threading.Barrier(3)
    threads = [threading.Thread(target=decode, args=(barrier, outer)) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
"""


def test_threads_decode_a_new_type_at_once():
    done = subprocess.run([sys.executable, "-c", RACE], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
