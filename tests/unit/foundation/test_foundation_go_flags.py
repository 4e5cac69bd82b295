"""The command lines of Go programs."""

import pytest

from sextant._shared.foundation.formats.go.flags import KINGPIN, PFLAG, FlagParser


def read(wording, line):
    return list(FlagParser(wording, ValueError, {"out": False, "quiet": True}, {"o": "out"}).read(line.split()))


@pytest.mark.parametrize("line", ["--out a=b", "--out=a=b", "-o a=b", "-oa=b", "-o=a=b"])
def test_the_forms_of_a_value(line):
    assert read(PFLAG, line) == [("out", "a=b")]


def test_switches_and_arguments():
    expected = [("quiet", "true"), ("", "false"), ("quiet", "false"), ("", "-"), ("", "--out")]
    assert read(KINGPIN, "--quiet false --no-quiet - -- --out") == expected


@pytest.mark.parametrize(
    ("wording", "line", "message"),
    [
        (PFLAG, "--no-quiet", "unknown flag: --no-quiet"),
        (PFLAG, "-xy", "unknown shorthand flag: 'x' in -xy"),
        (PFLAG, "--out", "flag needs an argument: --out"),
        (KINGPIN, "--no-out", "unknown long flag '--no-out'"),
        (KINGPIN, "-xy", "unknown short flag '-x'"),
        (KINGPIN, "-o", "expected argument for flag '--out'"),
    ],
)
def test_errors_have_the_librarys_wording(wording, line, message):
    with pytest.raises(ValueError, match=f"^{message}$"):
        read(wording, line)
