import asyncio
import contextlib
import os
import select
import sys
from pathlib import Path

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.programs import ProgramError, output_of, run_program
from tests.support import event_loops
from tests.support.waits import becomes

PYTHON = (sys.executable, "-Sc")


async def test_what_a_program_says_and_how_it_ends():
    program = "import os; os.write(1, os.read(0, 9)); os.write(2, b'no'); os._exit(3)"
    outcome = await run_program(*PYTHON, program, stdin=b"hello")
    assert (outcome.code, outcome.out, outcome.err) == (3, b"hello", b"no")
    assert await output_of(*PYTHON, "import os; os.write(1, os.read(0, 9))") == b""


@pytest.mark.parametrize(
    ("argv", "text"),
    [
        ((*PYTHON, "raise SystemExit('WRONG'.lower())"), "wrong"),
        (("/nowhere/at-all",), "/nowhere/at-all cannot be run: (No such file or directory|no such .exe)"),
        ((*PYTHON, "import time; time.sleep(60)"), r"sleep\(60\) took longer than 0 s"),
    ],
)
async def test_programs_that_must_succeed(argv: tuple[str, ...], text: str):
    with pytest.raises(ProgramError, match=text):
        await output_of(*argv, timeout_seconds=0.3 if "sleep" in text else 40)


async def test_a_cancelled_program_does_not_live_on(tmp_path: Path):
    mark = tmp_path / "pid"
    task = asyncio.ensure_future(output_of("sh", "-c", f"echo $$ > {mark}; exec sleep 60"))
    clock = SystemClock()
    while not (mark.exists() and mark.read_text().strip()):
        await clock.sleep(0.01)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert not Path(f"/proc/{mark.read_text().strip()}").exists()


@pytest.mark.parametrize("run", event_loops.RUNNERS.values(), ids=list(event_loops.RUNNERS))
@pytest.mark.parametrize(("rest", "own_group"), [("exit", False), ("exec sleep 60", False), ("exit", True)])
def test_a_descendant_that_holds_the_pipes_does_not_delay_the_timeout(tmp_path: Path, run, rest: str, own_group: bool):
    os.mkfifo(gate := tmp_path / "gate")
    script = f"exec 3<&0 4<{gate}; setsid cat <&4 & {rest}"  # cat lives until the gate is closed
    with gate.open("r+b", buffering=0), pytest.raises(TimeoutError, match="took longer"):
        run(run_program("sh", "-c", script, stdin=bytes(1 << 20), timeout_seconds=0.3, own_group=own_group))


@pytest.mark.parametrize(("turns", "times"), [(2, 1), (3, 1), (4, 1), (2, 2)])
async def test_a_group_is_killed_also_if_it_is_cancelled_while_it_starts(tmp_path: Path, turns: int, times: int):
    def has_ended():
        with contextlib.suppress(BlockingIOError):
            return os.read(reader, 1) == b""

    os.mkfifo(pipe := tmp_path / "pipe")
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    task = asyncio.ensure_future(run_program("sh", "-c", f"(echo; exec sleep 100) >{pipe} & wait", own_group=True))
    for _ in range(turns):
        await SystemClock().sleep(0)
    select.select([reader], [], [], 40)  # the loop stands still until the grandchild runs
    for _ in range(times):
        task.cancel()
        await SystemClock().sleep(0)
    with pytest.raises(asyncio.CancelledError):
        await task
    await becomes(has_ended)
    os.close(reader)
