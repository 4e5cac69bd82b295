"""``scripts/package/run_compiled.py``, by which ``make up`` uses a compiled form that matches the sources."""

import fcntl
import os
import runpy
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

SCRIPT = Path(__file__).parents[3] / "scripts/package/run_compiled.py"


@pytest.fixture
def script(tmp_path):
    """A copy of the script in a small checkout, in which another build is running."""
    (tmp_path / "scripts/package").mkdir(parents=True)
    for name in ("src/a.py", "pyproject.toml", "requirements.lock", "hatch_build.py", "build/compiled/a"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    with (tmp_path / "build/compiled/lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield shutil.copy(SCRIPT, tmp_path / "scripts/package")


def search_path(script):
    command = [sys.executable, script, sys.executable, "-c", "import os; print(os.environ['PYTHONPATH'])"]
    env = os.environ | {"PYTHONPATH": "", "SEXTANT_NATIVE": ""}
    return subprocess.run(command, env=env, capture_output=True, text=True, check=True).stdout.strip()


def test_an_edit_is_not_hidden_by_a_build_and_a_running_build_keeps_its_log(script, tmp_path):
    compiled = tmp_path / "build/compiled" / runpy.run_path(script)["source_digest"]()
    compiled.mkdir()
    assert search_path(script) == str(compiled)
    (log := compiled.with_name("build.log")).write_text("compiling")
    (tmp_path / "src/a.py").write_text("edited")
    assert search_path(script) == ""
    assert log.read_text() == "compiling"


def test_the_build_lowers_the_priority_of_its_own_session_alone(tmp_path):
    code = """
import os, pathlib, sys
from scripts.package import run_compiled
run_compiled.AUTOGROUP = pathlib.Path(sys.argv[1])
run_compiled.yield_to_other_work()
print(os.nice(0) > 10, run_compiled.AUTOGROUP.read_text())
"""
    (tmp_path / "autogroup").write_text("0")
    command = [sys.executable, "-c", code, tmp_path / "autogroup"]
    assert subprocess.check_output(command, cwd=SCRIPT.parents[2]) == b"True 0\n"
    assert subprocess.check_output(command, cwd=SCRIPT.parents[2], start_new_session=True) == b"True 19\n"
