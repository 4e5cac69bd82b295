"""A process that runs from the package's copy needs nothing of the installed wheel."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import sextant

pytestmark = pytest.mark.slow

PROGRAM = """
import pathlib, subprocess, sys
from importlib import resources
import sextant._shared.kube.kinds
from sextant._cluster.supervision.code_copies import Layout, run_from_copy

root = pathlib.Path(sys.argv[1])
run_from_copy(Layout(root / "data").create())
(root / "site").rename(root / "uninstalled")
import sextant__mypyc_probe
from sextant._cluster.confinement import launcher

print(sextant__mypyc_probe.__file__)
print(resources.files("sextant._shared.kube.kinds") / "assets/catalog.json", flush=True)
pathlib.Path(launcher.__file__).write_text("def main(): print(__file__)")
subprocess.run(launcher.launch_command(["echo", "installed"], None, {}, root), check=True)
"""


def test_the_library_data_files_and_sandboxed_tools_come_from_the_copy(tmp_path):
    package = Path(sextant.__path__[0])
    site = tmp_path / "site"
    shutil.copytree(package, site / "sextant", ignore=shutil.ignore_patterns("__pycache__"))
    for library in package.parent.glob("sextant__mypyc*"):
        shutil.copy(library, site)
    (site / "sextant__mypyc_probe.py").touch()
    (site / "sextant_cloud-1.dist-info").mkdir()
    (site / "sextant_cloud-1.dist-info/RECORD").write_text("sextant/__init__.py,sha256=0,1\n")
    environment = os.environ | {"PYTHONPATH": str(site), "SEXTANT_PRIVATE_COPY": "1"}
    paths = subprocess.check_output([sys.executable, "-c", PROGRAM, tmp_path], env=environment, text=True).splitlines()
    assert [Path(path).is_relative_to(tmp_path / "data/run/code") for path in paths] == [True] * 3, paths
