"""A base layer built from the host's programs and Python, for offline builds."""

import os
import platform
import sys
import sysconfig
import zoneinfo
from functools import partial
from pathlib import Path

from sextant._shared.foundation.children.blocking import run_blocking
from sextant._shared.foundation.linux.elf import is_elf, loader_of, parse_ldd
from sextant._shared.foundation.platform.processes import which
from sextant._shared.foundation.programs import search_path
from sextant._shared.images.building.layers import Entry, Tree, tree_of, with_parents
from sextant._shared.images.building.python import bytecode_of, installed_tree
from sextant._shared.images.building.recipe import FromHost
from sextant._shared.images.building.steps import UNCONFINED, Launcher
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.wire.trust import bundle_file

_LIBRARIES = "/usr/lib"
_PYTHON = "/usr/local/bin/python3"
CA_BUNDLE = "/etc/ssl/certs/ca-certificates.crt"
_NOT_OF_STDLIB = (
    "site-packages",
    "dist-packages",
    "test",
    "idlelib",
    "*tkinter*",
    "ensurepip",
    "lib2to3",
    "config-*",
    "sitecustomize.py",
)
_SKELETON = {
    "/bin": Entry(link="usr/bin"),
    "/etc/group": Entry(b"root:x:0:\nnogroup:x:65534:\n", 0o644),
    "/etc/passwd": Entry(b"root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/tmp:/bin/false\n", 0o644),
    "/root": Entry(mode=0o700),
    "/tmp": Entry(mode=0o1777),  # noqa: S108 - in the image
    "/usr/bin": Entry(),
}


def host_layer(wanted: FromHost, launcher: Launcher = UNCONFINED, work: Path = Path()) -> tuple[Tree, dict[str, str]]:
    """Return a layer of the wanted host programs with their shared libraries, and the environment that they need.

    A program that is named by its path may be the project's own, so only the ``launcher`` runs and opens it.
    """
    own = Tree()
    tree, env = dict(_SKELETON), {"LD_LIBRARY_PATH": _LIBRARIES}
    for name in wanted.programs:
        program = _find(name)
        if program.name == "busybox":
            listing = (launcher if "/" in name else UNCONFINED).command([str(program), "--list"], work)
            tree = {f"/usr/bin/{applet}": Entry(link="busybox") for applet in _output(*listing).split()} | tree
        if "/" in name:
            own[f"/usr/bin/{program.name}"] = Entry(program, opener=launcher.open_source)
        else:
            tree[f"/usr/bin/{name}"] = _portable_ldd() if name == "ldd" else Entry(program)
    if wanted.python is not None:
        stdlib = Path(sysconfig.get_path("stdlib"))
        tree |= {_PYTHON: Entry(Path(sys.executable)), "/usr/local/bin/python": Entry(link="python3")}
        tree |= tree_of(stdlib, f"/usr/local/{sys.platlibdir}/{stdlib.name}", _NOT_OF_STDLIB)
        tree |= installed_tree(wanted.python, _PYTHON) | _time_zones()
        tree |= bytecode_of(tree)
        env["PYTHON_VERSION"] = platform.python_version()
    has_git = "git" in wanted.programs
    if (has_git or wanted.python is not None) and (bundle := ca_bundle()):
        tree[CA_BUNDLE], env["SSL_CERT_FILE"] = Entry(bundle, 0o644), CA_BUNDLE
        if has_git:  # it would look only where its distribution keeps the bundle
            env["GIT_SSL_CAINFO"] = CA_BUNDLE
    return with_parents(tree | shared_libraries(tree) | own | shared_libraries(own, launcher, work)), env


def _find(name: str) -> Path:
    """Return the path of a program of this machine. Git says where its own helpers are."""
    found = which(name, path=search_path())
    if found is None and name.startswith("git-") and (git := which("git")):
        found = which(name, path=_output(git, "--exec-path").strip())
    if found is None:
        raise InvalidArgumentError(f"host.programs: {name!r} is not installed on this machine")
    return Path(found).absolute()


def _time_zones() -> Tree:
    """Return this machine's time zone database, without which ``zoneinfo`` does not even know UTC."""
    found = next((Path(place) for place in zoneinfo.TZPATH if Path(place).is_dir()), None)
    return tree_of(found, "/usr/share/zoneinfo", ("posix", "right", "localtime")) if found else {}


def _portable_ldd() -> Entry:
    """Return an ``ldd`` for any ``sh``, so that images can be built inside the image. glibc's own needs bash."""
    loader = loader_of(Path(sys.executable)) or loader_of(Path("/bin/sh"))
    return Entry(f'#!/bin/sh\nfor file; do LD_TRACE_LOADED_OBJECTS=1 {loader} "$file"; done\n'.encode())


def ca_bundle() -> Path | None:
    """Return a file with all the CAs that this machine trusts."""
    return bundle_file(os.environ)


def shared_libraries(tree: Tree, launcher: Launcher = UNCONFINED, work: Path = Path()) -> Tree:
    """Return this machine's libraries that the tree's binaries need. ``ldd`` can run the code of those in ``work``."""
    files = [(entry.content, entry.mode) for entry in tree.values() if isinstance(entry.content, Path)]
    binaries = {file.resolve() for file, mode in files if (mode & 0o100 or ".so" in file.name) and is_elf(file)}
    # ldd fails for static programs, and still tells of the others
    needed = parse_ldd(_output(*launcher.command(["ldd", *map(str, binaries)], work))) if binaries else []
    for _, path in needed:
        launcher.check_library(Path(path), work)
    opener = partial(launcher.open_library, work=work)
    return {
        os.path.join(_LIBRARIES, name): Entry(Path(path), opener=opener)  # noqa: PTH118 - the loader keeps its absolute path
        for name, path in needed
        if Path(path).resolve() not in binaries
    }


def _output(*command: str) -> str:
    return run_blocking(*command).stdout
