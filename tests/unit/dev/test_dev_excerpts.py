"""Which lines of a failed build or container are repeated."""

import pytest

from sextant._tools.project.deploying.excerpts import excerpt


def test_stack_frames_do_not_displace_their_messages():
    frames = [f"\tat a.B.c(B.java:{line}) ~[app.jar:1]" for line in range(50)]
    output = ["a.BeanException: no bean", *frames, "Caused by: refused", *frames, "\t... 3 common frames omitted"]
    assert excerpt(output, 8) == ["a.BeanException: no bean", frames[0], "Caused by: refused", frames[0]]


@pytest.mark.parametrize(
    "cause",
    [
        "      Error: pg_config executable not found.",
        "  a.c:1:10: fatal error: sql.h: No such file or directory",
        "MongooseServerSelectionError: connect ECONNREFUSED ::1:27017",
        "panic: open .env: no such file or directory",
    ],
)
def test_an_error_is_quoted_however_much_follows_it(cause):
    assert excerpt(["starting", cause, *map(str, range(100))], 2) == [cause, "...", "98", "99"]


def test_of_many_errors_the_first_and_last_are_quoted():
    output = [f"error: {number}" for number in range(9)]
    assert excerpt(output, 1) == ["error: 0", "error: 1", "error: 6", "error: 7", "...", "error: 8"]
