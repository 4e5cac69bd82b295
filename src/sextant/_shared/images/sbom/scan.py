"""Finding package databases and lock files in a directory or in an image's merged file system."""

import gzip
import os
import posixpath
import re
import tarfile
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path, PurePosixPath
from typing import Any

import zstandard
from isal import isal_zlib

from sextant._shared.foundation.files import presence
from sextant._shared.images.errors import ImageError
from sextant._shared.images.local import LocalImage, open_layer
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.images.sbom.coverage import Coverage, has_unread_packages
from sextant._shared.images.sbom.gobinary import go_packages
from sextant._shared.images.sbom.packages import Package, find_packages, tells_of_packages

MAX_BYTES = 256 << 20
_ISAL: Any = isal_zlib  # its stubs call the error class an instance
_DAMAGE = (tarfile.TarError, EOFError, gzip.BadGzipFile, _ISAL.error, zstandard.ZstdError)
_WHITEOUT, _OPAQUE = ".wh.", ".wh..wh..opq"
_PYTHON_LIBRARY = re.compile(r"((?:.*/)?)lib(?:64)?/python([23]\.[0-9]+)t?/os\.py")
_Finding = bytes | list[Package]
"""The text of a package list, or the modules of a Go program."""


def scan_directory(directory: Path, coverage: Coverage | None = None) -> list[Package]:
    files = {}
    for parent, folders, names in os.walk(directory, onerror=presence.fail):
        folders[:] = [name for name in folders if name == ".pnpm" or not name.startswith(".")]
        for file in (Path(parent, name) for name in names):
            if tells_of_packages(path := str(file.relative_to(directory)), declared=True) and presence.is_file(file):
                files[path] = file.read_bytes()
            elif has_unread_packages(path, declared=True):
                files[path] = b""
    if coverage:
        coverage.record(files)
    return find_packages(files)


def scan_image(image: LocalImage, coverage: Coverage | None = None) -> list[Package]:
    """Return what package managers have installed in an image, the modules of its Go programs, and its Pythons."""
    files: dict[str, _Finding] = {}
    for layer in image.manifest(host_platform()).layers:
        room = MAX_BYTES - sum(map(len, files.values()))
        try:
            added, hidden = _read_layer(image.content.path(layer.digest), room)
        except _DAMAGE as problem:
            raise ImageError(f"layer {layer.digest} cannot be read: {problem}") from problem
        files = {
            path: data
            for path, data in files.items()
            if hidden.isdisjoint((path, *map(str, PurePosixPath(path).parents)))
        } | added
    texts = {path: data for path, data in files.items() if isinstance(data, bytes)}
    if coverage:
        coverage.record(texts)
    linked = [replace(one, location=path) for path, data in files.items() if isinstance(data, list) for one in data]
    return sorted({*find_packages(texts), *linked, *_interpreters(texts, image.config().process.get("Env") or ())})


def _interpreters(files: dict[str, bytes], environment: Sequence[str]) -> Iterator[Package]:
    """Yield a package for each Python standard library. Its header, else the environment, has the patch level."""
    for path in files:
        if found := _PYTHON_LIBRARY.fullmatch(path):
            header = files.get(f"{found[1]}include/python{found[2]}/patchlevel.h", b"").decode(errors="replace")
            stated = re.findall(r'#define PY_VERSION\s+"([^"]+)"', header)
            stated += [line.partition("=")[2] for line in environment if line.startswith("PYTHON_VERSION=")]
            version = next((one for one in stated if one.startswith(f"{found[2]}.")), found[2])
            yield Package("generic", "python", version, "PSF-2.0", location=path, author="Python Software Foundation")


def _read_layer(blob: Path, room: int) -> tuple[dict[str, _Finding], set[str]]:
    """Return the files of a layer that tell of packages, and the paths that it hides in lower layers.

    ``room`` limits the bytes that may be kept.
    """
    added, hidden = dict[str, _Finding](), set()
    with open_layer(blob) as archive:
        for member in archive:
            path = posixpath.normpath(member.name).lstrip("/")
            parent, name = posixpath.split(path)
            if not member.isdir():
                hidden.add((parent or ".") if name == _OPAQUE else posixpath.join(parent, name.removeprefix(_WHITEOUT)))
            if member.islnk() and name == "package.json" and tells_of_packages(path, declared=False):
                # pnpm links it to its store. If that file has passed unread, the empty text marks the gap.
                added[path] = added.get(posixpath.normpath(member.linkname).lstrip("/"), b"")
            if not member.isfile() or (data := archive.extractfile(member)) is None:
                continue
            if tells_of_packages(path, declared=False) or name == "patchlevel.h" or _PYTHON_LIBRARY.fullmatch(path):
                if (room := room - member.size) < 0:
                    raise ImageError(f"the image's package lists have more than {MAX_BYTES} bytes")
                added[path] = data.read()
            elif has_unread_packages(path, declared=False):
                added[path] = b""
            elif member.mode & 0o111 and (modules := go_packages(data)):
                added[path] = modules
    return added, hidden
