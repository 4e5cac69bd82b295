"""A build tool ends with the process that has started it."""

import subprocess
import sys
from pathlib import Path

import pytest

from sextant._shared.images.building.steps import run_step
from tests.support.clusters import until

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="it needs Linux")]

STARTER = """
import asyncio, sys
from sextant._shared.images.building.steps import run_step
asyncio.run(run_step("a step", ["sh", "-c", sys.argv[1]], lambda line: print(line, flush=True)))
"""


def has_ended(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].startswith("Z")
    except FileNotFoundError, ProcessLookupError:
        return True


def test_a_tool_and_its_children_get_sigterm_if_their_starter_is_killed(tmp_path):
    script = f"trap 'touch {tmp_path}/stopped; exit' TERM; sleep 60 & echo $$ $!; wait"
    with subprocess.Popen([sys.executable, "-c", STARTER, script], stdout=subprocess.PIPE) as starter:
        pids = list(map(int, starter.stdout.readline().split()))
        starter.kill()
    until(lambda: all(map(has_ended, pids)), 20, "the tool and its child have ended")
    assert (tmp_path / "stopped").exists()


async def test_what_a_finished_tool_leaves_running_stays(tmp_path):
    await run_step("a step", ["sh", "-c", f"(sleep 0.3; touch {tmp_path}/done) >/dev/null 2>&1 &"])
    until((tmp_path / "done").exists, 20, "the tool's child has done its work")
