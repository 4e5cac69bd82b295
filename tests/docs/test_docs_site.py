"""``make site`` builds the manual without a warning."""

import json
import subprocess
import sys
from importlib.util import find_spec

import pytest

from tests.support.demos import ROOT


@pytest.mark.long
@pytest.mark.skipif(find_spec("mkdocs") is None, reason="MkDocs is not installed: `make site` installs it")
@pytest.mark.timeout(600)
def test_the_site_can_be_searched_for_components_and_public_names(tmp_path):
    command = [sys.executable, "-m", "mkdocs", "build", "--site-dir", tmp_path]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    indexed = {entry["location"] for entry in json.loads((tmp_path / "search/search_index.json").read_text())["docs"]}
    assert {
        "how-to/install.html#extras",
        "components/telemetry/receivers/redis/index.html",
        "python/sextant.metrics.html#sextant.metrics.Database",
    } <= indexed
