#!/usr/bin/env python3
"""Run a command on the compiled form of this checkout if one matches the sources, else on the sources.

Usage: scripts/package/run_compiled.py COMMAND...

Each build is a copy of the package in build/compiled/DIGEST, named after the digest of its sources, so an edit is never
hidden by an old build. A missing build is started in the background. SEXTANT_NATIVE=0 turns all this off.
"""

import compileall
import fcntl
import hashlib
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import zipfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BUILDS = ROOT / "build" / "compiled"
LOG = BUILDS / "build.log"
AUTOGROUP = Path("/proc/self/autogroup")
KEPT_BUILDS = 3  # a running cluster may still import from an older one


def source_digest() -> str:
    files = sorted(path for path in (ROOT / "src").rglob("*") if path.is_file() and path.parent.name != "__pycache__")
    digest = hashlib.sha256(sys.version.encode())
    for path in (ROOT / "pyproject.toml", ROOT / "requirements.lock", ROOT / "hatch_build.py", *files):
        digest.update(os.fsencode(path.relative_to(ROOT)) + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()[:16]


def yield_to_other_work() -> None:
    """Take only the processor time that nothing else wants.

    With autogroups, Linux first shares time equally between sessions, and a process's nice value counts only within
    its session. So a build that has a session of its own lowers the session's priority too.
    """
    os.nice(19)
    if AUTOGROUP.exists() and os.getsid(0) == os.getpid():
        try:
            AUTOGROUP.write_text("19")
        except OSError as error:
            print(f"the build keeps its session's priority: {error}", file=sys.stderr)


def compiler_environment(folder: Path) -> str:
    """Install the compiler, which `make up` leaves out of its own environment. Return the Python that has it."""
    installer = ROOT / "scripts/install/install_environment.py"
    base_python = Path(sys.executable).resolve()
    subprocess.run([base_python, installer, folder, "compile"], check=True)
    return str(folder / "bin" / "python")


def build() -> None:
    """Compile the sources, unless another build runs. The result appears whole or not at all."""
    with (BUILDS / "lock").open("w") as lock, tempfile.TemporaryDirectory(dir=BUILDS.parent) as scratch:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return
        LOG.write_bytes(b"")  # only now: until the lock was free, it was the running build's
        compileall.compile_dir(sysconfig.get_path("purelib"), quiet=2, rx=re.compile("/tests/"))  # installers did not
        python = compiler_environment(Path(scratch, "compiler"))
        digest, package = source_digest(), Path(scratch, "package")
        command = [python, "-m", "hatchling", "build", "-t", "wheel", "-d", scratch]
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
        yield_to_other_work()
        build()
        return
    if os.environ.get("SEXTANT_NATIVE") != "0":
        use_compiled_form()
    os.execv(command[0], command)


if __name__ == "__main__":
    main(sys.argv[1:])
