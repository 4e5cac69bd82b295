"""The how-to's test file, run by pytest as its reader would."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

PAGE = Path(__file__).parents[2] / "docs/reference/pytest-fixture.md"


@pytest.mark.ci
def test_the_documented_tests_pass(tmp_path):
    (tmp_path / "crds").mkdir()
    for file, language in (("test_widgets.py", "python"), ("crds/widgets.yaml", "yaml")):
        (tmp_path / file).write_text(re.search(f"```{language}(.*?)```", PAGE.read_text(), re.DOTALL)[1])
    command = [sys.executable, "-m", "pytest", "-q", "-Werror", "-p", "sextant._tools.testkit.pytest_plugin"]
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert (result.returncode, "2 passed" in result.stdout) == (0, True), result.stdout + result.stderr
