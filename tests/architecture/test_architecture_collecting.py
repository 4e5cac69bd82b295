"""Collection compiles each file once, and shows its progress."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import sextant._systems.etcd

# The second file is imported last, so only the workers' shares can have compiled it by now.
FIRST_FILE = """
import pathlib, time
while not list(pathlib.Path("tests/__pycache__").glob("test_b.*.pyc")):
    time.sleep(0.05)
"""


def test_the_package_is_not_compiled_again_for_its_assertions(pytestconfig):

    hook = pytestconfig.pluginmanager.rewrite_hook
    assert hook.find_spec("sextant._systems.etcd.local", sextant._systems.etcd.__path__) is None


@pytest.mark.slow
def test_workers_compile_the_tests_before_they_import_any(tmp_path):
    (tmp_path / "pytest.ini").write_text("[pytest]\ntestpaths = tests\n")
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests/test_a.py").write_text(FIRST_FILE)
    (tmp_path / "tests/test_b.py").write_text("def test_length(): assert len('ab') == 3\n")
    command = [sys.executable, "-m", "pytest", "-q", "-n2", "-p", "xdist.plugin", "-p", "tests.support.collecting"]
    env = os.environ | {
        "PYTHONPATH": str(Path(__file__).parents[2]),
        "PYTHONDONTWRITEBYTECODE": "",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    }
    done = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False, timeout=100)
    assert "assert 2 == 3" in done.stdout
    assert done.stderr.split() == ["collecting", "1", "tests"]
