"""Running a program from blocking code."""

import sys

import pytest

from sextant._shared.foundation.children.blocking import blocking_output, run_blocking
from sextant._shared.foundation.programs import ProgramError

# On Windows, `sys.executable` can be a launcher. Killed early, it leaves a child that holds the pipes.
PYTHON = (sys._base_executable, "-Sc")


def test_output_that_is_no_text_is_read():
    program = r"import os; os.write(1, os.read(0, 9)); os.write(2, b'\xff'); os._exit(3)"
    done = run_blocking(*PYTHON, program, input="in")
    assert (done.returncode, done.stdout, done.stderr) == (3, "in", "\ufffd")


@pytest.mark.parametrize(
    ("argv", "seconds", "message"),
    [
        ([*PYTHON, "import time; time.sleep(60)"], 0.05, "python.*: not done after"),
        ([*PYTHON, "raise SystemExit(1)"], 60, "exit code 1"),
        (["/absent"], 60, "/absent"),
    ],
)
def test_every_failure_is_a_program_error(argv, seconds, message):
    with pytest.raises(ProgramError, match=message):
        blocking_output(*argv, timeout_seconds=seconds)
