"""Private copies of the package, from which a cluster's processes run.

An installer replaces the package under the running systems, which import modules for as long as they live. So the
supervisor copies it to ``run/code/FINGERPRINT``, once for each build, and puts that first on the import path. The
previous build's copy is what an upgrade goes back to. Python and the libraries are not copied.

Files are copied rather than linked, or a ``chown -R`` of the data directory would reach the installed package. A start
does not wait for the disk: until a copy is synced, it counts only during the boot in which it was made.
"""

import contextlib
import os
import shutil
import stat
import sys
import tempfile
from collections.abc import Collection, Mapping
from importlib.machinery import ExtensionFileLoader, ModuleSpec, SourceFileLoader
from pathlib import Path

import sextant
from sextant._cluster.layout import Layout
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.fingerprints import code_fingerprint, package_fingerprint
from sextant._shared.foundation.reporting import report_warning
from sextant._shared.foundation.syscalls import syncfs
from sextant._systems.containers.runtime.system.boot import BOOT_ID

SWITCH_VARIABLE = "SEXTANT_PRIVATE_COPY"
LEAST_FREE_BYTES = 512 << 20
_UNSYNCED = "unsynced"
_BESIDE_PACKAGE = ("sextant__mypyc*", "sextant_cloud-*.dist-info")


def find_copy(layout: Layout, fingerprint: str) -> Path | None:
    """Return the import root of a build's copy, or None if there is no whole one."""
    copy = _copies(layout) / fingerprint
    if not (copy / "sextant").is_dir():
        return None
    try:
        return copy if (copy / _UNSYNCED).read_bytes() == BOOT_ID.read_bytes() else None
    except FileNotFoundError:
        return copy


def ensure_copy(layout: Layout) -> Path | None:
    """Return the copy of this process's build, which is made if it is missing. A failure is a warning."""
    if os.environ.get(SWITCH_VARIABLE) == "0" or not BOOT_ID.exists():
        return None
    try:
        return find_copy(layout, code_fingerprint()) or _make_copy(layout)
    except OSError as error:
        with contextlib.suppress(OSError):  # standard error may be a file on the full disk
            report_warning(f"the package is not copied, so no upgrade can go back to this version by itself: {error}")
        return None


def sync_copies(layout: Layout) -> None:
    """Make this boot's copies outlast a power cut."""
    for mark in _copies(layout).glob(f"[!.]*/{_UNSYNCED}"):
        if find_copy(layout, mark.parent.name):
            descriptor = os.open(mark.parent, os.O_RDONLY | os.O_DIRECTORY)
            try:
                syncfs(descriptor)
                mark.unlink(missing_ok=True)
                os.fsync(descriptor)
            finally:
                os.close(descriptor)


def remove_copies(layout: Layout, keep: Collection[str]) -> None:
    """Delete all copies but those with the fingerprints ``keep``."""
    for copy in list(_copies(layout).glob("*")):
        if copy.name not in keep:
            _remove(copy)


def environment_for(layout: Layout, fingerprint: str, base: Mapping[str, str]) -> dict[str, str]:
    """Return ``base`` for a process that imports a build's copy, or the installed package if there is none."""
    environment = dict(base)
    inherited = environment.pop("PYTHONPATH", "").split(os.pathsep)
    entries = [entry for entry in inherited if entry and Path(entry).parent != _copies(layout)]
    if copy := find_copy(layout, fingerprint):
        entries.insert(0, str(copy))
    if entries:
        environment["PYTHONPATH"] = os.pathsep.join(entries)
    return environment


def run_from_copy(layout: Layout) -> None:
    """Make this process and its children read the package from the copy. That saves starting Python again."""
    installed = Path(sextant.__path__[0])
    copy = ensure_copy(layout)
    if copy is None or copy == installed.parent:
        return
    os.environ.update(environment_for(layout, copy.name, os.environ))
    if str(installed.parent) in sys.path:  # for the compiled modules' library, which lies beside the package
        sys.path.insert(sys.path.index(str(installed.parent)), str(copy))
    for name, module in list(sys.modules.items()):
        if name.partition(".")[0] == "sextant":
            _relocate(vars(module), str(installed), str(copy / "sextant"))


def _relocate(variables: dict[str, object], old: str, new: str) -> None:
    """Point a loaded module at its submodules and data files in the directory ``new``."""

    def moved(path: object) -> str:
        text = str(path)
        return new + text.removeprefix(old) if f"{text}/".startswith(f"{old}/") else text

    for name, value in list(variables.items()):
        if name == "__path__" and isinstance(value, list):
            value[:] = map(moved, value)
        elif name == "__file__" and value:
            variables[name] = moved(value)
        elif name == "__spec__" and isinstance(value, ModuleSpec) and value.origin:
            value.origin = moved(value.origin)
            if isinstance(value.loader, SourceFileLoader | ExtensionFileLoader):  # importlib.resources asks it
                value.loader.path = value.origin
        elif isinstance(value, Path):
            variables[name] = Path(moved(value))


def _copies(layout: Layout) -> Path:
    return layout.run.resolve() / "code"


def _make_copy(layout: Layout) -> Path:
    _require_usable(layout.run.resolve())
    package = Path(sextant.__path__[0])
    copy = _copies(layout) / code_fingerprint()
    copy.parent.mkdir(mode=0o700, exist_ok=True)
    if copy.exists():
        _remove(copy)
    scratch = Path(tempfile.mkdtemp(dir=copy.parent, prefix="."))
    try:
        (scratch / _UNSYNCED).write_bytes(BOOT_ID.read_bytes())
        beside = [path for pattern in _BESIDE_PACKAGE for path in package.parent.glob(pattern)]
        for source in (package, *beside):
            _copy_tree(str(source), str(scratch / source.name))
        if package_fingerprint(scratch / "sextant") != copy.name:
            raise OSError(f"{package} has changed since this process started")
        return scratch.rename(copy)
    finally:
        remove_tree(scratch, ignore_errors=True)


def _require_usable(directory: Path) -> None:
    if os.pathsep in str(directory):
        raise OSError(f"PYTHONPATH cannot hold the {os.pathsep!r} in {directory}")
    if os.statvfs(directory).f_flag & os.ST_NOEXEC:
        raise OSError(f"{directory} is mounted with noexec")
    if shutil.disk_usage(directory).free < LEAST_FREE_BYTES:
        raise OSError(f"less than {LEAST_FREE_BYTES >> 20} MiB are free in {directory}")


def _copy_tree(source: str, target: str) -> None:
    """Copy with the modification times, which keep byte code valid. ``shutil.copytree`` takes twice as long."""
    try:
        reader = os.open(source, os.O_RDONLY)
    except FileNotFoundError:  # a temporary file of Python or of an editor
        return
    try:
        status = os.fstat(reader)
        if stat.S_ISDIR(status.st_mode):
            Path(target).mkdir()
            for name in os.listdir(reader):  # noqa: PTH208 - a descriptor
                _copy_tree(f"{source}/{name}", f"{target}/{name}")
        else:
            _copy_file(reader, status, target)
    finally:
        os.close(reader)


def _copy_file(reader: int, status: os.stat_result, target: str) -> None:
    writer = os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        while os.sendfile(writer, reader, None, status.st_size):
            pass
        os.fchmod(writer, status.st_mode & 0o755)  # whatever the umask: a WebAssembly pod's user reads a module
        os.utime(writer, ns=(status.st_atime_ns, status.st_mtime_ns))
    finally:
        os.close(writer)


def _remove(copy: Path) -> None:
    """Delete a copy so that a part of it is never taken for the whole."""
    if (copy / "sextant").exists():
        (copy / "sextant").rename(copy / "deleted")
    remove_tree(copy)
