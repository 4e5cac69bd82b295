"""The wheel that ``pip install .`` builds: in an isolated environment, with the newest build dependencies.

``python -m tests.support.wheels`` prints its path.
"""

import hashlib
import importlib.util
import os
import shutil
import subprocess
import sys
import tempfile
from datetime import UTC, datetime
from pathlib import Path

from sextant._shared.foundation.platform import locks

ROOT = Path(__file__).resolve().parents[2]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "sextant"
KEPT_WHEELS = 8
# an environment may be made without pip
PIP_PYTHON = sys.executable if importlib.util.find_spec("pip") else str(Path(sys.base_prefix) / "bin" / "python3")
BUILD_FILES = (
    *("pyproject.toml", "hatch_build.py", "scripts/package/fetch_web_libraries.py", "package-lock.json"),
    *("README.md", "LICENSE", "NOTICE"),
)


def build_inputs() -> list[Path]:
    """Return the files that a wheel is made from, relative to the checkout."""
    sources = (path for path in (ROOT / "src").rglob("*") if path.is_file() and path.parent.name != "__pycache__")
    return [*map(Path, BUILD_FILES), *sorted(path.relative_to(ROOT) for path in sources)]


def copy_build_inputs(target: Path) -> None:
    for name in build_inputs():
        (target / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(ROOT / name, target / name)


def build_environment() -> dict[str, str]:
    """Return a user's environment, in which a failed compilation gives a pure wheel, with a cache of object files."""
    inherited = {name: value for name, value in os.environ.items() if name not in ("SEXTANT_NATIVE", "PYTHONPATH")}
    return {"SEXTANT_NATIVE_CACHE": str(CACHE / "objects")} | inherited


def built_wheel() -> Path:
    """Return the wheel of this checkout for this Python. It is built once a day, or when an input has changed."""
    settings = (sys.version, datetime.now(UTC).date(), os.environ.get("SEXTANT_NATIVE_OPTIMIZATION"))
    digest = hashlib.sha256(repr(settings).encode())
    for name in build_inputs():
        digest.update(os.fsencode(name) + hashlib.sha256((ROOT / name).read_bytes()).digest())
    folder = CACHE / "wheels" / digest.hexdigest()[:16]
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        locks.lock(lock.fileno(), wait=True)
        if not any(folder.glob("*.whl")):
            _build(folder)
    for old in sorted(folder.parent.iterdir(), key=os.path.getmtime)[:-KEPT_WHEELS]:
        if old != folder:
            shutil.rmtree(old)
    return next(folder.glob("*.whl"))


def _build(folder: Path) -> None:
    with tempfile.TemporaryDirectory(dir=CACHE) as scratch:
        copy_build_inputs(Path(scratch))
        command = [PIP_PYTHON, "-m", "pip", "wheel", "--verbose", "--no-deps", "--wheel-dir", "dist", "."]
        done = subprocess.run(
            command, cwd=scratch, env=build_environment(), capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stderr[-5000:]
        wheel = next(Path(scratch, "dist").glob("*.whl"))
        notices = [line for line in done.stderr.splitlines() if "sextant: " in line]
        assert not wheel.name.endswith("-none-any.whl"), f"pip built the uncompiled form: {notices}"
        wheel.rename(folder / wheel.name)


if __name__ == "__main__":
    sys.stdout.write(f"{built_wheel()}\n")
