"""Programs in Go that tests run as peers: built once, kept between runs beside Go's own caches."""

import hashlib
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest


def built(module: str, program: str, directory: Path) -> Path:
    """Return the program built from the texts of ``go.mod`` and ``main.go``; skip the test where that cannot be."""
    if shutil.which("go") is None:
        pytest.skip("go is not installed")
    name = hashlib.sha256((module + program).encode()).hexdigest()[:16]
    path = Path(tempfile.gettempdir()) / f"sextant-interop-go-{name}"
    if path.exists():
        return path
    if not os.environ.get("SEXTANT_INTEROP_GO"):
        pytest.skip("the Go client is not built (SEXTANT_INTEROP_GO=1 builds it)")
    (directory / "go.mod").write_text(module)
    (directory / "main.go").write_text(program)
    for command in (["go", "mod", "tidy"], ["go", "build", "-o", str(path), "."]):
        try:
            done = subprocess.run(command, check=False, cwd=directory, capture_output=True, text=True, timeout=240)
        except subprocess.TimeoutExpired:
            pytest.skip("the Go client could not be built in time")
        if done.returncode:
            pytest.skip(f"the Go client cannot be built: {done.stderr[-300:]}")
    return path
