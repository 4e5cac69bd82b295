import asyncio
from pathlib import Path

import pytest

from sextant.foundation.clock import SystemClock
from sextant.foundation.programs import ProgramError, output_of, run_program


async def test_what_a_program_says_and_how_it_ends():
    outcome = await run_program("sh", "-c", "cat; echo no >&2; exit 3", stdin=b"hello")
    assert (outcome.code, outcome.out, outcome.err) == (3, b"hello", b"no\n")
    assert await output_of("sh", "-c", "cat") == b""


@pytest.mark.parametrize(
    ("argv", "text"),
    [
        (("sh", "-c", "echo wrong >&2; exit 1"), "wrong"),
        (("/nowhere/at-all",), "/nowhere/at-all cannot be run: No such file or directory"),
        (("sleep", "60"), "sleep 60 took longer than 0 s"),
    ],
)
async def test_programs_that_must_succeed(argv: tuple[str, ...], text: str):
    with pytest.raises(ProgramError) as caught:
        await output_of(*argv, timeout_seconds=0.3 if "sleep" in argv else 40)
    assert text in str(caught.value)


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
