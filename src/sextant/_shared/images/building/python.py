"""Python packages for an image: a project installed by pip, or copies of locally installed distributions."""

import importlib.util
import logging
import os
import shutil
import struct
import sys
import sysconfig
import zipfile
from collections.abc import Iterable
from importlib import metadata
from pathlib import Path

from packaging.requirements import InvalidRequirement, Requirement

from sextant._shared.foundation.children.blocking import run_blocking
from sextant._shared.foundation.files import presence
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.building.layers import Entry, Tree, tree_of
from sextant._shared.images.building.steps import UNCONFINED, Launcher
from sextant._shared.images.errors import InternalError, InvalidArgumentError, UnavailableError

PACKAGES = "/opt/python"
"""The package directory in the image. It is on ``PYTHONPATH``, and its ``bin`` is on ``PATH``."""

_OF_THIS_MACHINE = ("direct_url.json", "RECORD")
_UNCHECKED_HASH = struct.pack("<I8x", 1)

logger = logging.getLogger("sextant.images")


def project_tree(
    project: str, directory: Path, version: str, interpreter: str, work: Path, launcher: Launcher = UNCONFINED
) -> Tree:
    """Install a Python project and its dependencies with pip, and return them as layer entries.

    ``project`` is a path relative to ``directory``, with optional extras. ``version`` and ``interpreter`` are the
    version and path of the image's Python. ``work`` is a scratch directory, and ``launcher`` starts pip.
    """
    path, bracket, extras = project.partition("[")
    # By default setuptools builds in the project's build/, and ships from there what was deleted from the sources.
    (work / "setuptools.cfg").write_text(f"[build]\nbuild_base={work}/build\n[egg_info]\negg_base={work}\n")
    source, outside = (directory / path).resolve(), {"DIST_EXTRA_CONFIG": str(work / "setuptools.cfg")}
    _pip(["wheel", "--no-deps", "--wheel-dir", str(work / "wheel"), str(source)], launcher, work, [source], outside)
    launcher.check_output(work / "wheel", work)
    (wheel,) = (work / "wheel").iterdir()
    is_own = version.split(".")[:2] == [str(number) for number in sys.version_info[:2]]
    foreign = [] if is_own else ["--python-version", version, "--only-binary=:all:"]
    install = ["install", "--no-compile", "--no-warn-conflicts", "--target", str(work / "site"), *foreign]
    _pip([*install, f"{wheel}{bracket}{extras}"], launcher, work, [source], {})
    for output in ("site", "wheel"):
        launcher.check_output(work / output, work)
    tree = site_tree(work / "site", interpreter)
    for name in _ignored_members(wheel, directory / path, DockerIgnore.load(directory)):
        logger.warning("%s of the project is left out of the image: .dockerignore excludes it", name)
        tree.pop(f"{PACKAGES}/{name}", None)
    return tree


def site_tree(site: Path, interpreter: str) -> Tree:
    """Return layer entries for a ``pip install --target`` directory, with console scripts that run ``interpreter``."""
    tree = tree_of(site, PACKAGES, [f"*.dist-info/{name}" for name in _OF_THIS_MACHINE])
    return tree | _scripts(metadata.distributions(path=[str(site)]), interpreter)


def _ignored_members(wheel: Path, project: Path, ignore: DockerIgnore) -> list[str]:
    """Return the wheel members whose source file ``.dockerignore`` excludes, since build backends do not honour it.

    Flat and src layouts are supported.
    """
    with zipfile.ZipFile(wheel) as archive:
        sources = [(name, root / name) for name in archive.namelist() for root in (project, project / "src")]
    return [name for name, source in sources if presence.is_file(source) and ignore.excludes(source)]


def pip_command() -> list[str]:
    """Return a pip that installs for this interpreter; the environments of uv and pipx have none of their own."""
    bundled = _bundled_pips()
    if importlib.util.find_spec("pip"):
        pip = [sys.executable, "-P", "-m", "pip"]
    elif bundled:
        pip = [sys.executable, "-P", f"{bundled[-1]}/pip"]
    elif program := shutil.which("pip3") or shutil.which("pip"):
        pip = [program, "--python", sys.executable]
    else:
        # A distribution's pip may be too old for this Python.
        remedy = f"run 'uv pip install --python {sys.executable} pip'"
        raise UnavailableError(f"Python packages are installed by pip, and there is none: {remedy}")
    return [*pip, "--disable-pip-version-check"]


def _bundled_pips() -> list[Path]:
    """Return the wheels that ``ensurepip`` would install, the newest last. A distribution keeps them elsewhere."""
    wheels = list(Path(sysconfig.get_path("stdlib"), "ensurepip/_bundled").glob("pip-*.whl"))
    if not wheels and (folder := sysconfig.get_config_var("WHEEL_PKG_DIR")):
        wheels = list(Path(folder).glob("pip-*.whl"))
    return sorted(wheels)


def _pip(arguments: list[str], launcher: Launcher, work: Path, built: list[Path], env: dict[str, str]) -> None:
    command = launcher.pip([*pip_command(), "--quiet", *arguments], work, built=built)
    done = run_blocking(*command, env=os.environ | env, timeout_seconds=None)  # it may compile for long
    if done.returncode:
        raise InternalError(f"pip {arguments[0]} failed: {done.stderr.strip()[-2000:]}")


def installed_tree(requirements: Iterable[str], interpreter: str) -> Tree:
    """Return layer entries for the locally installed distributions in ``requirements``, and their dependencies.

    ``interpreter`` is the path of the image's Python, which the console scripts run.
    """
    distributions, tree = _closure(requirements), Tree()
    for distribution in distributions:
        is_editable = '"editable":true' in (distribution.read_text("direct_url.json") or "").replace(" ", "")
        for name in distribution.files or ():
            file = Path(name.locate())
            if not presence.is_file(file) or name.suffix == ".pyc" or name.name in _OF_THIS_MACHINE:
                continue
            if is_editable and name.suffix == ".pth":
                tree |= _editable_packages(file)
            elif name.parts[0] != "..":
                tree[f"{PACKAGES}/{name}"] = Entry.of(file)
            elif name.parent.name == "bin":
                tree[f"{PACKAGES}/bin/{name.name}"] = Entry.of(file)
    return tree | _scripts(distributions, interpreter)


def _closure(requirements: Iterable[str]) -> list[metadata.Distribution]:
    found: dict[tuple[str, str], metadata.Distribution] = {}
    try:
        pending = [Requirement(text) for text in requirements]
    except InvalidRequirement as problem:
        raise InvalidArgumentError(f"host.python: {problem}") from problem
    while pending:
        wanted = pending.pop()
        present = next(iter(metadata.distributions(name=wanted.name)), None)
        if present is None or not wanted.specifier.contains(present.version, prereleases=True):
            raise InvalidArgumentError(f"host.python: {wanted.name}{wanted.specifier} is not installed in {sys.prefix}")
        for extra in ("", *wanted.extras):
            if (present.name, extra) not in found:
                found[present.name, extra] = present
                needs = map(Requirement, present.requires or ())
                pending += [need for need in needs if need.marker is None or need.marker.evaluate({"extra": extra})]
    return [one for (_, extra), one in found.items() if not extra]


def _editable_packages(pth: Path) -> Tree:
    roots = [Path(line) for line in pth.read_text().splitlines() if line.startswith("/")]
    packages = [marker.parent for root in roots for marker in root.glob("*/__init__.py")]
    if not packages:
        raise InvalidArgumentError(f"{pth} leads to no package: install its distribution without --editable")
    return {
        path: entry for package in packages for path, entry in tree_of(package, f"{PACKAGES}/{package.name}").items()
    }


def _scripts(distributions: Iterable[metadata.Distribution], interpreter: str) -> Tree:
    return {
        f"{PACKAGES}/bin/{entry_point.name}": Entry(
            f"#!{interpreter}\nimport sys\nfrom {entry_point.module} import {entry_point.attr.partition('.')[0]}\n"
            f"if __name__ == '__main__':\n    sys.exit({entry_point.attr}())\n".encode()
        )
        for distribution in distributions
        for entry_point in distribution.entry_points.select(group="console_scripts")
    }


def bytecode_of(tree: Tree) -> Tree:
    """Return layer entries for the host's up-to-date ``.pyc`` files of the tree's sources.

    They are marked to load without a timestamp check.
    """
    found = {}
    for path, entry in tree.items():
        if path.endswith(".py") and isinstance(entry.content, Path):
            cache, source = Path(importlib.util.cache_from_source(str(entry.content))), entry.content.stat()
            code = cache.read_bytes() if cache.exists() else b""
            if code[4:16] in (
                _UNCHECKED_HASH,
                struct.pack("<III", 0, int(source.st_mtime) & 0xFFFFFFFF, source.st_size),
            ):
                found[importlib.util.cache_from_source(path)] = Entry(code[:4] + _UNCHECKED_HASH + code[16:], 0o644)
    return found
