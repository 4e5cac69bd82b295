"""The command paces the garbage collector; a program that only imports it keeps its own pace."""

import subprocess
import sys
import tomllib

import pytest

pytestmark = pytest.mark.slow


def output_of(code):
    return subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=60).stdout


def test_importing_the_command_leaves_the_thresholds_alone():
    code = "import gc; own = gc.get_threshold(); import sextant._tools.cli.main; print(gc.get_threshold() == own)"
    assert output_of(code) == "True\n"


@pytest.mark.parametrize(
    "start", ["runpy.run_module('sextant', run_name='__main__')", "pkgutil.resolve_name(SCRIPT)()"]
)
def test_the_command_sets_the_thresholds_before_its_imports(start, pytestconfig):
    script = tomllib.loads((pytestconfig.rootpath / "pyproject.toml").read_text())["project"]["scripts"]["sextant"]
    code = f"""
import gc, pkgutil, runpy, sys
SCRIPT, sys.argv = {script!r}, ["sextant", "--version"]
sys.addaudithook(lambda event, details: event == "import" and details[0] == "click" and print(gc.get_threshold()[0]))
{start}
"""
    assert output_of(code).splitlines()[0] == "50000"
