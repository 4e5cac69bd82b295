"""A pod's monitor can run the shim's adapter, although it has outlived the release that started it."""

import os
import subprocess

from sextant._systems.containers.runtime.shim.handler import ShimHandler


def test_the_adapter_runs_with_another_release_on_the_path(tmp_path):
    (tmp_path / "sextant").mkdir()
    (tmp_path / "sextant/__init__.py").touch()
    argv = ShimHandler("containerd-shim-none-v2", tmp_path).run_argv("c", tmp_path)
    environment = os.environ | {"PYTHONPATH": str(tmp_path)}
    done = subprocess.run([*argv, "--help"], env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
