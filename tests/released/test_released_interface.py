"""The names, arguments and flags that the manual promises are there."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

HERE = Path(__file__).parent
REQUIRED = " required"


def breaks(promised: set[str], present: set[str]) -> list[str]:
    gone = [fact for fact in promised - present if fact.removesuffix(REQUIRED) not in present]
    demanded = [fact for fact in present - promised if fact.endswith(REQUIRED) and fact.split()[0] in promised]
    return sorted(gone + demanded)


@pytest.mark.uncompiled
def test_every_promised_name_argument_and_flag_is_there_without_a_warning():
    script = HERE.parents[1] / "scripts/check/public_interface.py"
    printed = subprocess.check_output([sys.executable, "-W", "error::DeprecationWarning", script], text=True)
    assert breaks(set((HERE / "interface.txt").read_text().splitlines()), set(printed.splitlines())) == []


@pytest.mark.parametrize(
    ("present", "is_broken"),
    [
        ({"f", "f a 0", "f b 1", "g", "g c 0 required"}, False),
        ({"f", "f a 1 required"}, True),
        ({"f", "f a 0 required", "f b 1 required"}, True),
        (set(), True),
    ],
)
def test_what_counts_as_a_break(present, is_broken):
    assert bool(breaks({"f", "f a 0 required"}, present)) is is_broken
