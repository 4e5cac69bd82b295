"""Upstream's own tests of the language, and the runner that runs them."""

import subprocess
import sys
from pathlib import Path

import pytest

from sextant._tools.testkit.promqltest import run_script
from sextant._tools.testkit.promqltest.script import ScriptError
from tests.support.peers import shared_files


def scripts():
    return shared_files("promqltest", "*.test")


@pytest.mark.slow
@pytest.mark.skipif(not scripts(), reason="test scripts absent: set SEXTANT_SHARED_DATA")
@pytest.mark.parametrize("path", scripts(), ids=lambda path: path.stem)
def test_every_evaluation_of_upstreams_scripts_passes(path):
    outcome = run_script(path.read_text())
    assert outcome.failures == []
    assert outcome.passed > 0


def test_the_runner_tells_what_differs_and_where():
    outcome = run_script(
        "load 1m\n  m{a='b'} 1+1x5\n\neval instant at 2m m\n  m{a='b'} 4\n\neval instant at 2m m\n  m{a='b'} 3\n"
    )
    assert (outcome.passed, len(outcome.failures)) == (1, 1)
    assert outcome.failures[0].line == 4
    assert outcome.failures[0].reason == 'm: expected 4 for {__name__="m", a="b"} but got 3'


@pytest.mark.parametrize(
    ("evaluation", "reason"),
    [
        ("eval instant at 1m m\n", "unexpected metric"),
        ("eval instant at 1m m\n  m 1\n  n 1\n", 'expected metric {__name__="n"} not found'),
        ("eval instant at 1m m\n  expect fail\n", "expected error evaluating m but got none"),
        ("eval instant at 1m m\n  expect warn\n  m 1\n", "expected warn annotations but none were found"),
        ("eval instant at 1m rate(m[2m])\n  expect no_info\n  {} 0\n", "unexpected info annotations"),
        ("eval instant at 1m time()\n  61\n", "expected scalar 61.0 but got 60.0"),
        ("eval range from 0 to 2m step 1m m\n  m 1 1 2\n", "expected 2 for"),
        ("eval range from 0 to 2m step 1m m\n  m 1 1\n", "expected samples of"),
    ],
)
def test_wrong_expectations_fail(evaluation, reason):
    outcome = run_script(f"load 1m\n  m 1 1 1\n\n{evaluation}")
    assert outcome.passed == 0
    assert reason in outcome.failures[0].reason


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("evil", "line 1: invalid command 'evil'"),
        ("load\n  m 1", "line 1: invalid load command. (load[_with_nhcb] <step:duration>)"),
        ("\nload 5x\n  m 1", 'line 2: unknown unit "x" in duration "5x"'),
        ("load 5m\n  m 1 b", 'line 1: unexpected "b"'),
        ("load 5m\n  m 1x99999999", "line 1: too many series values: limit 1000000"),
        ("load 5m\n  m {{count:1 count:2}}", 'line 1: duplicate key "count" in histogram'),
    ],
)
def test_what_is_no_test_is_refused_with_its_place(script, reason):
    with pytest.raises(ScriptError) as caught:
        run_script(script)
    assert str(caught.value) == reason


@pytest.mark.slow
def test_the_command_prints_failures_and_a_summary(tmp_path):
    good, bad = tmp_path / "good.test", tmp_path / "bad.test"
    good.write_text("eval instant at 0 1 + 1\n  2\n")
    bad.write_text("eval instant at 0 1 + 1\n  3\n")
    command = [sys.executable, "-m", "sextant.testing.promqltest", str(good), str(bad)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=50)
    assert done.stdout.splitlines() == [f"{bad}:1: 1 + 1: expected scalar 3.0 but got 2.0", "1 passed, 1 failed"]
    assert done.returncode == 1


def test_a_huge_value_before_a_reset_leaves_later_windows_exact():
    script = "load 1m\n  c 1e20 1 2 3 1\n\neval range from 1m to 4m step 1m increase(c[2m])\n  {} 0 2 2 2\n"
    assert run_script(script).failures == []


@pytest.mark.slow
def test_corners_of_the_language():
    script = Path(__file__).with_name("corners.test").read_text()
    outcome = run_script(script)
    assert (outcome.failures, outcome.passed) == ([], script.count("\neval "))
