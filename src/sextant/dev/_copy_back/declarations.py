"""What a project says about the files that its containers write: which are data, and which are disposable.

``.gitignore`` and ``.dockerignore`` say neither, as people list their databases and uploads there.
"""

import re
from collections.abc import Container
from pathlib import Path
from typing import Literal

import msgspec

from sextant.dev.boundary import Boundary
from sextant.dev.errors import DevError
from sextant.foundation import yamlio
from sextant.images.building.dockerignore import DockerIgnore
from sextant.images.errors import InvalidArgumentError
from sextant.images.oci.documents import as_utf8

FILE_NAME = ".sextant-files.yaml"
_CACHE_OWNERS = {
    ".next": {"next"},
    ".nuxt": {"nuxt"},
    ".svelte-kit": {"@sveltejs/kit"},
    ".angular/cache": {"@angular/cli"},
    ".parcel-cache": {"parcel"},
    "node_modules/.vite": {"vite", "astro"},
    "node_modules/.cache": {"react-scripts", "webpack", "@vue/cli-service", "nuxt"},
}
"""Folders that a tool fills and empties by itself. A package that depends on the tool has given the folder to it."""
_CACHE = re.compile(rf"(?P<package>|.*?/)(?P<cache>{'|'.join(map(re.escape, _CACHE_OWNERS))})/")
_BYTECODE = re.compile(r"(?P<package>|.*/)__pycache__/(?P<module>[^/]+)\.cpython-\d[^/]*\.pyc")


class _Document(msgspec.Struct, forbid_unknown_fields=True):
    version: Literal[1] = 1
    data: list[str] = []
    disposable: list[str] = []


class _Package(msgspec.Struct, rename="camel"):
    dependencies: dict[str, object] = {}
    dev_dependencies: dict[str, object] = {}


class Declarations:
    """Those of one source folder. They are read from this machine, so a container cannot change them."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._boundary = Boundary.of(folder, ())
        self._dependencies: dict[str, set[str]] = {}
        file = folder / FILE_NAME
        try:
            text = as_utf8(self._boundary.read(file)) if file.exists() else b""
            document = msgspec.convert(yamlio.load(text) or {}, _Document)
            self._data = DockerIgnore(folder, document.data)
            self._disposable = DockerIgnore(folder, document.disposable)
        except (yamlio.YAMLError, msgspec.ValidationError) as error:
            raise DevError(f"{file} must have the lists 'data' and 'disposable': {error}") from error
        except InvalidArgumentError as error:
            raise DevError(f"{file}: bad pattern{str(error).partition('bad pattern')[2]}") from error

    def is_data(self, name: str) -> bool:
        return self._data.has_rules and self._data.excludes(self._folder / name)

    def is_disposable(self, name: str, files: Container[str]) -> bool:
        """Whether one of a container's ``files`` may be lost. A file that is also declared as data may not."""
        if self.is_data(name):
            return False
        if self._disposable.has_rules and self._disposable.excludes(self._folder / name):
            return True
        if bytecode := _BYTECODE.fullmatch(name):
            return f"{bytecode['package']}{bytecode['module']}.py" in files
        if cache := _CACHE.match(name):
            return not _CACHE_OWNERS[cache["cache"]].isdisjoint(self._dependencies_of(cache["package"]))
        return False

    def _dependencies_of(self, package: str) -> set[str]:
        if package not in self._dependencies:
            try:
                text = as_utf8(self._boundary.read(self._folder / package / "package.json"))
                manifest = msgspec.json.decode(text, type=_Package)
            except (OSError, DevError, msgspec.DecodeError):  # it declares nothing, so its files are kept
                manifest = _Package()
            self._dependencies[package] = {*manifest.dependencies, *manifest.dev_dependencies}
        return self._dependencies[package]


def may_be_declared_data(file: Path) -> bool:
    """Whether a folder above a file of this machine declares it as data, or has declarations that cannot be read."""
    try:
        folders = [folder for folder in file.parents if (folder / FILE_NAME).exists()]
        return any(Declarations(folder).is_data(file.relative_to(folder).as_posix()) for folder in folders)
    except (OSError, DevError):  # the copy that follows reports it
        return True
