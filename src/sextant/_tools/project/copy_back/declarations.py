"""What a project says about the files that its containers write: which are data, and which are disposable.

``.gitignore`` and ``.dockerignore`` say neither, as people list their databases and uploads there.
"""

from pathlib import Path
from typing import Literal

import msgspec

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats import yamlio
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.errors import InvalidArgumentError
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import Boundary

FILE_NAME = ".sextant-files.yaml"


class _Document(msgspec.Struct, forbid_unknown_fields=True):
    version: Literal[1] = 1
    data: list[str] = []
    disposable: list[str] = []


class Declarations:
    """Those of one source folder. They are read from this machine, so a container cannot change them."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        file = folder / FILE_NAME
        try:
            text = Boundary.of(folder).read(file) if presence.exists(file) else b""
            document = msgspec.convert(yamlio.load(text) or {}, _Document)
            self._data = DockerIgnore(folder, document.data)
            self._disposable = DockerIgnore(folder, document.disposable)
        except (yamlio.YAMLError, msgspec.ValidationError) as error:
            raise DevError(f"{file} must have the lists 'data' and 'disposable': {error}") from error
        except InvalidArgumentError as error:
            raise DevError(f"{file}: bad pattern{str(error).partition('bad pattern')[2]}") from error

    def is_data(self, name: str) -> bool:
        return self._data.has_rules and self._data.excludes(self._folder / name)

    def is_disposable(self, name: str) -> bool:
        """Whether a container's file may be lost. A file that is also declared as data may not."""
        return self._disposable.has_rules and self._disposable.excludes(self._folder / name) and not self.is_data(name)


def may_be_declared_data(file: Path) -> bool:
    """Whether a folder above a file of this machine declares it as data, or has declarations that cannot be read."""
    try:
        folders = [folder for folder in file.parents if presence.exists(folder / FILE_NAME)]
        return any(Declarations(folder).is_data(file.relative_to(folder).as_posix()) for folder in folders)
    except OSError, DevError:  # the copy that follows reports it
        return True
