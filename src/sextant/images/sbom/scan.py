"""Finding package databases and lock files in a directory or in an image's merged file system."""

import gzip
import os
import posixpath
import tarfile
import zlib
from pathlib import Path, PurePosixPath

import zstandard

from sextant.images.errors import ImageError
from sextant.images.local import LocalImage, open_layer
from sextant.images.oci.platform import host_platform
from sextant.images.sbom.packages import Package, find_packages, tells_of_packages

MAX_BYTES = 256 << 20
_WHITEOUT, _OPAQUE = ".wh.", ".wh..wh..opq"


def scan_directory(directory: Path) -> list[Package]:
    files = {}
    for parent, folders, names in os.walk(directory):
        folders[:] = [name for name in folders if not name.startswith(".")]
        for file in (Path(parent, name) for name in names):
            if tells_of_packages(path := str(file.relative_to(directory)), declared=True) and file.is_file():
                files[path] = file.read_bytes()
    return find_packages(files)


def scan_image(image: LocalImage) -> list[Package]:
    files: dict[str, bytes] = {}
    for layer in image.manifest(host_platform()).layers:
        try:
            added, hidden = _read_layer(image.content.path(layer.digest), MAX_BYTES - sum(map(len, files.values())))
        except (tarfile.TarError, EOFError, gzip.BadGzipFile, zlib.error, zstandard.ZstdError) as problem:
            raise ImageError(f"layer {layer.digest} cannot be read: {problem}") from problem
        files = {
            path: data
            for path, data in files.items()
            if hidden.isdisjoint((path, *map(str, PurePosixPath(path).parents)))
        } | added
    return find_packages(files)


def _read_layer(blob: Path, room: int) -> tuple[dict[str, bytes], set[str]]:
    """Return the package database files that a layer adds, and the paths that it hides in lower layers.

    ``room`` limits the bytes that may be read.
    """
    added, hidden = {}, set()
    with open_layer(blob) as archive:
        for member in archive:
            path = posixpath.normpath(member.name).lstrip("/")
            parent, name = posixpath.split(path)
            if not member.isdir():
                hidden.add((parent or ".") if name == _OPAQUE else posixpath.join(parent, name.removeprefix(_WHITEOUT)))
            if member.isfile() and tells_of_packages(path, declared=False) and (data := archive.extractfile(member)):
                if (room := room - member.size) < 0:
                    raise ImageError(f"the image's package lists have more than {MAX_BYTES} bytes")
                added[path] = data.read()
    return added, hidden
