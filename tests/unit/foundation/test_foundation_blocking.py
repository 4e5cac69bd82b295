"""Running a program from blocking code."""

import pytest

from sextant.foundation._children.blocking import blocking_output, run_blocking
from sextant.foundation.programs import ProgramError


def test_output_that_is_no_text_is_read():
    done = run_blocking("sh", "-c", r"cat; printf '\377' >&2; exit 3", input="in")
    assert (done.returncode, done.stdout, done.stderr) == (3, "in", "\ufffd")


@pytest.mark.parametrize(
    ("argv", "seconds", "message"),
    [(["sleep", "60"], 0.05, "sleep: not done after"), (["false"], 60, "exit code 1"), (["/absent"], 60, "/absent")],
)
def test_every_failure_is_a_program_error(argv, seconds, message):
    with pytest.raises(ProgramError, match=message):
        blocking_output(*argv, timeout_seconds=seconds)
