#!/usr/bin/env python3
"""Run a command on the compiled form of this checkout if one matches the sources, else on the sources.

Usage: scripts/run_compiled.py COMMAND...

Each build is a copy of the package in build/compiled/DIGEST, named after the digest of its sources, so an edit is never
hidden by an old build. A missing build is started in the background. SEXTANT_NATIVE=0 turns all this off.
"""

import compileall
import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import zipfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
BUILDS = ROOT / "build" / "compiled"
LOG = BUILDS / "build.log"
KEPT_BUILDS = 3  # a running cluster may still import from an older one


def source_digest() -> str:
    files = sorted(path for path in (ROOT / "src").rglob("*") if path.is_file() and path.parent.name != "__pycache__")
    digest = hashlib.sha256(sys.version.encode())
    for path in (ROOT / "pyproject.toml", ROOT / "requirements.lock", ROOT / "hatch_build.py", *files):
        digest.update(os.fsencode(path.relative_to(ROOT)) + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()[:16]


def build() -> None:
    """Compile the sources, unless another build runs. The result appears whole or not at all."""
    with (BUILDS / "lock").open("w") as lock, tempfile.TemporaryDirectory(dir=BUILDS.parent) as scratch:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return
        LOG.write_bytes(b"")  # only now: until the lock was free, it was the running build's
        os.nice(19)
        digest, package = source_digest(), Path(scratch, "package")
        command = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", scratch]
        subprocess.run(command, cwd=ROOT, env={**os.environ, "SEXTANT_NATIVE": "1"}, check=True)
        with zipfile.ZipFile(next(Path(scratch).glob("*.whl"))) as wheel:
            wheel.extractall(package)
        compileall.compile_dir(package / "sextant", quiet=1)
        if source_digest() != digest:
            sys.exit("the sources changed during the build")
        package.rename(BUILDS / digest)
        builds = sorted((path for path in BUILDS.iterdir() if path.is_dir()), key=os.path.getmtime)
        for old in builds[:-KEPT_BUILDS]:
            shutil.rmtree(old)


def use_compiled_form() -> None:
    compiled = BUILDS / source_digest()
    if compiled.is_dir():
        os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [str(compiled), os.environ.get("PYTHONPATH")]))
    elif not shutil.which("cc") or not Path(sysconfig.get_path("include"), "Python.h").exists():
        print("running the slower pure-Python form: compiling needs a C compiler and Python.h", file=sys.stderr)
    else:
        BUILDS.mkdir(parents=True, exist_ok=True)
        with LOG.open("a") as log:
            subprocess.Popen(
                [sys.executable, __file__], stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )
        print(f"compiling in the background for the next start ({LOG.relative_to(ROOT)})", file=sys.stderr)


def main(command: list[str]) -> None:
    if not command:
        build()
        return
    if os.environ.get("SEXTANT_NATIVE") != "0":
        use_compiled_form()
    os.execv(command[0], command)


if __name__ == "__main__":
    main(sys.argv[1:])
